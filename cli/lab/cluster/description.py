"""The options that describe a cluster or its new agents, and the `ClusterSpec` that they result in."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, fields
from functools import partial
from pathlib import Path
from typing import Final

import click
from click.core import ParameterSource
from msgspec.structs import replace

from moot.cli.arguments import pairs_of, parsed_by, usage_errors
from moot.cli.lab.cluster.tables import print_warnings
from moot.cli.lab.options import binary_option, network_option, program_option, serf_option
from moot.common.errors import ConfigError
from moot.common.files import read_text
from moot.common.text import has_suffix
from moot.gossip.serf.pools import PoolKind
from moot.lab.language.selectors import check_name
from moot.lab.language.spec import (
    CLIENTS_MAX,
    JOINS_MAX,
    LOCAL_SIZE_MAX,
    PROCESSES_MAX,
    ClusterSpec,
    Group,
    NetworkKind,
    Profile,
    Start,
)
from moot.lab.language.spec_file import load_cluster
from moot.lab.programs.description import config_warnings, local_spec, network_warnings

_WITH_A_FILE: Final = ("network", "no_join", "start")
"""The options that can be combined with a cluster file."""


def size_or_file(text: str) -> int | Path:
    """Parse the argument `N|FILE.toml`. Raises ConfigError."""
    if has_suffix(text, ".toml"):
        return Path(text)
    if not (text.isascii() and text.isdecimal()):
        raise ConfigError(f"{text!r} is neither a number of members nor a cluster file (FILE.toml)")
    if len(text) > len(str(PROCESSES_MAX)) or not 1 <= int(text) <= PROCESSES_MAX:
        raise ConfigError(f"{text} is not in the range from 1 to {PROCESSES_MAX}")
    return int(text)


def _one_path(_ctx: click.Context, _param: click.Parameter, paths: Sequence[Path]) -> str | None:
    if len(paths) > 1:
        raise click.BadParameter("give one file, or one directory with several")
    return str(paths[0].absolute()) if paths else None


def _together[Command: Callable[..., object]](*options: Callable[[Command], Command]) -> Callable[[Command], Command]:
    def decorate(command: Command) -> Command:
        for option in reversed(options):
            command = option(command)
        return command

    return decorate


agent_options = _together(
    program_option,
    click.option(
        "--config",
        type=click.Path(exists=True, path_type=Path),
        multiple=True,
        callback=_one_path,
        metavar="PATH",
        help="Your configuration for the members. The cluster overrides its names, addresses, paths and joins.",
    ),
    click.option(
        "--region", metavar="NAME", type=parsed_by(partial(check_name, kind="region")), help="The members' region."
    ),
    click.option(
        "--dc",
        "datacenter",
        metavar="NAME",
        type=parsed_by(partial(check_name, kind="datacenter")),
        help="The members' datacenter.",
    ),
    click.option(
        "--tag", "tags", metavar="K=V", multiple=True, callback=pairs_of, help="A tag for the members; repeatable."
    ),
    click.option("--no-join", is_flag=True, help="Start each member as a pool of its own, to be joined by you."),
)
"""The options of both `up` and `add`."""

cluster_options = _together(
    agent_options,
    binary_option,
    network_option,
    click.option(
        "--start",
        type=click.Choice(["joins", "list"]),
        help="Let the agents join the first one, or give each a list of the others, which is much faster.  "
        f"[default: list for more than {JOINS_MAX} moot agents]",
    ),
    click.option(
        "--profile",
        type=click.Choice(["lan", "wan", "local"]),
        help=f"Protocol timing.  [default: local; wan above {LOCAL_SIZE_MAX} agents]",
    ),
    click.option(
        "--pool",
        type=click.Choice(["nomad", "serf"]),
        help="`nomad` uses Nomad's naming; `serf` lets serf agents join.  [default: nomad; serf with other programs]",
    ),
    serf_option,
    click.option(
        "--clients",
        type=click.IntRange(0, CLIENTS_MAX),
        default=0,
        metavar="K",
        help="Also start K clients: agents in client mode, or clients of Nomad or Consul.",
    ),
    click.option("--encrypt", is_flag=True, help="Encrypt all gossip with a new key, and require an access token."),
    click.option("--label", help="Label all messages.  [default: moot in nomad pools]"),
)


@dataclass(frozen=True, kw_only=True)
class Description:
    """The values of `cluster_options`."""

    program: str | None
    binary: str | None
    config: str | None
    region: str | None
    datacenter: str | None
    tags: Mapping[str, str]
    no_join: bool
    network: NetworkKind | None
    start: Start | None
    profile: Profile | None
    pool: PoolKind | None
    serf: int
    clients: int
    encrypt: bool
    label: str | None

    def spec(self, members: int | Path | None, prefix: str) -> ClusterSpec:
        """The cluster with this many members, or the one in a file. Raises UsageError or ConfigError."""
        if isinstance(members, Path):
            _refuse_options()
            spec = load_cluster(read_text(members), str(members), local_spec)
        else:
            with usage_errors():
                given = {key: value for key, value in asdict(self).items() if key not in _WITH_A_FILE}
                given["size"] = members
                spec = local_spec(prefix=prefix, **{key: value for key, value in given.items() if value is not None})
                spec.check_for_processes()
        if self.start and self.no_join:
            raise click.UsageError("--start cannot be combined with --no-join")
        start = None if self.no_join else self.start or spec.start
        with usage_errors():
            spec = replace(
                spec, network=self.network or spec.network, join=spec.join and not self.no_join, start=start
            )
        print_warnings(spec.warnings())
        warn_about_groups(spec, spec.groups)
        return spec


def warn_about_groups(spec: ClusterSpec, groups: Sequence[Group]) -> None:
    """Print the warnings about agents that are about to start. Raises ConfigError."""
    about_configs = [warning for group in groups for warning in config_warnings(spec, group)]
    print_warnings(dict.fromkeys([*about_configs, *network_warnings(spec, groups)]))


def _refuse_options() -> None:
    context = click.get_current_context()
    names = {field.name for field in fields(Description)}.difference(_WITH_A_FILE)
    for parameter in context.command.params:
        if parameter.name in names and context.get_parameter_source(parameter.name) is not ParameterSource.DEFAULT:
            raise click.UsageError(f"{parameter.opts[0]} cannot be combined with a cluster file; set it in the file")

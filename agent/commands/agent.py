"""`moot agent`, and `moot config` for its configuration."""

import os
import re
from functools import partial
from pathlib import Path
from typing import Any, get_args, get_origin

import click
import msgspec
import trio

from moot.agent.agent import Agent
from moot.agent.commands.console import pairs_of, print_json
from moot.agent.config import KEYS, OPTIONS, SECRETS, Config, warnings
from moot.agent.config.files import load
from moot.agent.config.identity import overruled_key
from moot.agent.config.tls import build_contexts
from moot.agent.config.values import Secret
from moot.agent.logs import Logs
from moot.gossip.text import printable


class AgentCommand(click.Command):
    """A command whose options can have one dash, as those of Nomad's agent."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return super().parse_args(ctx, [re.sub("^-(?=[a-z][a-z])", "--", arg) for arg in args])


def split_commas(_ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(part.strip() for value in values for part in value.split(",") if part.strip())


def option_of(name: str, key: str) -> click.Option:
    """The option that stands for a key. Switches can have a value: `--server=false`."""
    kind, *_, about = get_args(KEYS[key].type)
    more: dict[str, Any] = {}
    if kind is bool:
        more = {"flag_value": "true", "is_flag": False, "metavar": "[=false]"}
    elif get_origin(kind) is dict:
        more = {"multiple": True, "metavar": "NAME=VALUE", "callback": pairs_of}
    elif get_origin(kind) is list:
        more = {"multiple": True, "callback": split_commas if kind == list[str] else None}
    return click.Option([name, key.replace(".", "__")], help=f"{about[0].upper()}{about[1:]}.", **more)


@click.command("agent", cls=AgentCommand, params=[option_of(name, key) for name, key in OPTIONS.items()])
@click.option(
    "--config",
    "paths",
    metavar="PATH",
    multiple=True,
    type=click.Path(path_type=Path),
    help="A file in HCL, JSON or TOML, or a directory of them; repeatable.",
)
@click.option("--dev", is_flag=True, help="For trying things out: server and client in one, with a debug log.")
@click.pass_context
def agent(ctx: click.Context, /, paths: tuple[Path, ...], dev: bool, **given: Any) -> None:
    """Run an agent: a member of a gossip pool, or a client of one, with Nomad's agent API over HTTP.

    Options override environment variables such as MOOT_DATA_DIR, and these override files. Of two files, the later
    one wins. SIGHUP reads the files again. Options can have one dash, as Nomad's.

    The exit code is 0 after a graceful leave, 2 for an unknown option, and else 1.
    """
    options = {name: given[key.replace(".", "__")] for name, key in OPTIONS.items()}
    options = {name: list(value) if isinstance(value, tuple) else value for name, value in options.items() if value}
    reread = partial(load, paths, options, dev=dev, environment=dict(os.environ))
    settings = reread()
    logs = Logs(level=settings.log_level.general, levels=settings.log_level.modules, as_json=settings.log_json)
    for secret in SECRETS:  # the scripts of event handlers do not inherit them
        os.environ.pop(secret, None)
    ctx.exit(trio.run(Agent(settings, logs, reread=reread).run))


@click.group("config")
def config() -> None:
    """Look at the configuration of an agent.

    PATH is a file in HCL, JSON or TOML, or a directory of them, as for `moot agent --config`.
    """


@config.command("check")
@click.argument("paths", metavar="[PATH...]", nargs=-1, type=click.Path(path_type=Path))
@click.option("--dev", is_flag=True, help="As for an agent with --dev.")
def check_command(paths: tuple[Path, ...], dev: bool) -> None:
    """Check that an agent would start with these files.

    The environment counts, too. Certificates and files with a secret are read. Exit code 1 for a mistake.
    """
    settings = load(paths, dev=dev, environment=os.environ)
    certificates = build_contexts(settings.tls, region=settings.region, is_server=settings.server.enabled)
    for warning in (*warnings(settings), *certificates.warnings, overruled_key(settings)):
        if warning:
            click.echo(f"warning: {printable(warning)}")
    roles = [name for name, block in (("server", settings.server), ("client", settings.client)) if block.enabled]
    click.echo(f"{printable(settings.name)} would start as a {' and '.join(roles)}")


@config.command("show")
@click.argument("paths", metavar="[PATH...]", nargs=-1, type=click.Path(path_type=Path))
@click.option("--dev", is_flag=True, help="As for an agent with --dev.")
def show_command(paths: tuple[Path, ...], dev: bool) -> None:
    """Show the configuration from these files as JSON, without secrets. The environment counts, too."""
    print_json(shown(load(paths, dev=dev, environment=os.environ)))


def shown(settings: Config) -> dict[str, object]:
    """All keys, as a configuration file in JSON has them."""
    names = dict.fromkeys(key.partition(".")[0] for key in KEYS)
    return {name: msgspec.to_builtins(getattr(settings, name), enc_hook=_text_of) for name in names}


def _text_of(value: object) -> str:
    return "" if isinstance(value, Secret) else str(value)

"""`moot lab new`, `list`, `show` and `validate`: the commands that run nothing."""

import shlex
from pathlib import Path

import click
from msgspec.structs import replace

from moot.cli.arguments import json_option
from moot.cli.console import echo, print_json, print_table
from moot.cli.lab.findings import describe_size
from moot.cli.lab.options import network_option, program_option
from moot.cli.lab.run_options import (
    FIRST_SEED,
    note_hidden_file,
    scenario_argument,
    valid_scenario,
)
from moot.common import text
from moot.common.errors import MootError
from moot.common.text import has_suffix
from moot.lab.checks.results import Trial
from moot.lab.language.scenario import Scenario
from moot.lab.language.spec import NetworkKind, with_serf
from moot.lab.runs import library
from moot.lab.runs.applicability import skip_reasons
from moot.lab.runs.real import check_on_agents
from moot.lab.runs.simulated import check_in_simulator
from moot.lab.search.shrink import Size

sim_option = click.option("--sim", "simulated", is_flag=True, help="Simulate the members, in virtual time.")


def adapt(
    scenario: Scenario, is_built_in: bool, program: str | None, serf: int, network: NetworkKind | None
) -> Scenario:
    """Apply the options that change a scenario's cluster. Raises ConfigError."""
    if program is not None:
        scenario = library.for_program(scenario, program, built_in=is_built_in)
    cluster = scenario.cluster
    groups = with_serf(cluster.groups, min(serf, cluster.size))  # the scenarios of one command differ in size
    return replace(scenario, cluster=replace(cluster, groups=groups, network=network or cluster.network))


@click.command("new")
@click.argument("file", default="scenario.toml", type=click.Path(dir_okay=False, path_type=Path))
def new(file: Path) -> None:
    """Write a commented scenario to start from. FILE defaults to scenario.toml, and is never overwritten."""
    if not file.name:
        raise click.UsageError("give the name of a file, such as scenario.toml")
    if not has_suffix(file, library.SUFFIX):
        file = file.with_name(file.name + library.SUFFIX)
    try:
        with file.open("x", encoding="utf-8") as out:
            out.write(library.template(file))
    except FileExistsError:
        raise click.ClickException(f"{file} already exists; choose another name: moot lab new NAME") from None
    echo(f"wrote {file}; edit it, and then try `moot lab run {shlex.quote(str(file))} --sim`")


@click.command("list")
@program_option
@json_option
def list_(program: str | None, as_json: bool) -> None:
    """List the built-in scenarios.

    With --program, show which of them apply to that program. This may start two of its members for a moment.
    """
    scenarios = [library.scenario(name) for name in library.names()]
    reasons = skip_reasons(scenarios, program) if program else [""] * len(scenarios)
    listed = list(zip(scenarios, reasons, strict=True))
    if as_json:
        print_json([_list_entry(scenario, reason) for scenario, reason in listed])
    elif program:
        rows = [[scenario.name, "no" if reason else "yes", reason] for scenario, reason in listed]
        print_table(["Name", "Applies", "Reason"], rows)
    else:
        rows = [[scenario.name, str(scenario.cluster.size), _first_sentence(scenario)] for scenario in scenarios]
        print_table(["Name", "Members", "Description"], rows)


def _list_entry(scenario: Scenario, skip_reason: str) -> dict[str, object]:
    return {
        "name": scenario.name,
        "members": scenario.cluster.size,
        "description": _first_sentence(scenario),
        "applies": not skip_reason,
        "reason": skip_reason,
    }


def _first_sentence(scenario: Scenario) -> str:
    """The first sentence of a scenario's description, on one line."""
    description = " ".join(scenario.description.split())
    return description.partition(". ")[0].rstrip(".")


@click.command("show")
@scenario_argument
def show(name: str) -> None:
    """Show a scenario file: its description, references and steps."""
    note_hidden_file(name)
    click.echo(text.printable_lines(library.text(name).removesuffix("\n")))


@click.command("validate")
@click.argument("files", nargs=-1, required=True, metavar="FILE...")
@sim_option
@program_option
@network_option
def validate(files: tuple[str, ...], simulated: bool, program: str | None, network: NetworkKind | None) -> int:
    """Find mistakes in scenario files without running them.

    The exit code is 1 if a file is invalid, or if `moot lab run` would refuse or skip it with the same options.

    This imports the Python files of a scenario's own checks, so validate only files that you trust.
    """
    if simulated and (program or network):
        raise click.UsageError("--program and --network need real members; leave out --sim")
    check_trial = check_in_simulator if simulated else check_on_agents
    code = 0
    for name in files:
        place = ""  # the errors of a file name it themselves
        try:
            scenario = valid_scenario(name, program)
            place = f"{library.source(name)}: "
            check_trial(Trial(adapt(scenario, library.is_built_in(name), program, 0, network), FIRST_SEED))
        except MootError as error:
            echo(f"moot: {place}{error}", err=True)
            code = 1
        else:
            checks = text.count(len(scenario.expects), "check")
            echo(f"{place}{scenario.name}, {describe_size(Size.of(scenario))}, {checks}")
    return code

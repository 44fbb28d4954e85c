"""The commands that look at a cluster, or at its last run."""

import time
from collections import deque
from pathlib import Path

import click

from moot.cli.console import (
    echo,
    json_option,
    print_json,
    print_table,
    usage_errors,
)
from moot.cli.lab.cluster.tables import matrix, status_json, table
from moot.cli.lab.options import complete_agent, name_option
from moot.gossip import text
from moot.lab.cluster.archive import PastRun, past_runs
from moot.lab.cluster.client import Cluster, choose, find
from moot.lab.cluster.directory import name_suffix, running_clusters, selected_cluster, stopped_clusters
from moot.lab.cluster.model import ClusterStatus
from moot.lab.model.selectors import parse_selector
from moot.lab.model.spec import SERF_PROGRAMS

FOLLOW_INTERVAL = 0.2
"""Seconds between reads of the logs that are being followed."""


@click.command("status")
@name_option
@json_option
def status(name: str | None, as_json: bool) -> None:
    """Show the clusters: their agents, addresses and faults. --json lists only the running ones."""
    name = name or selected_cluster()
    running = running_clusters()
    stopped = [each for each in stopped_clusters() if each not in running and name in (None, each)]
    if name is None:
        statuses = [Cluster(each).status() for each in running]
    else:
        statuses = [] if stopped else [find(name).status()]
    if as_json:
        print_json([status_json(status) for status in statuses])
        return
    for status in statuses:
        _print_status(status)
    for each in stopped:
        click.echo(f"cluster {each}: stopped; `moot cluster start{name_suffix(each)}` starts it again")
    if not (statuses or stopped):
        click.echo("no cluster is running; `moot cluster up` starts one")


def _print_status(status: ClusterStatus) -> None:
    running = sum(not agent.has_ended for agent in status.agents)
    encryption = "encrypted" if status.encrypted else "not encrypted"
    agents = f"{running} of {text.count(len(status.agents), 'agent')} running"
    programs = list(dict.fromkeys(agent.program for agent in status.members))
    facts = [agents, " and ".join(programs)] if programs not in ([], ["moot"]) else [agents]
    if any(program in SERF_PROGRAMS for program in programs):
        facts += [f"{status.spec.pool} pool", f"{status.spec.profile} profile", encryption]
    echo(f"cluster {status.name}: {', '.join(facts)}")
    if status.spec.network_kind == "namespaces":
        click.echo("each agent has its own network namespace")
    print_table(*table(status))
    _print_problems(status)


def _print_problems(status: ClusterStatus) -> None:
    for name, reason in status.unobservable.items():
        for line in f"{name} can no longer be observed, so its view may be out of date: {reason}".splitlines():
            echo(line)
    if status.faults:
        echo(f"faults: {'; '.join(status.faults)}")


@click.command("views")
@name_option
def views(name: str | None) -> None:
    """Show each agent's view of each member. Rows are agents, and columns are members.

    Agents with the same view form a group. More than one group means that the agents disagree.
    """
    status = find(name).status()
    click.echo("\n".join(matrix(status)))
    _print_problems(status)


@click.command("logs")
@click.argument("members", metavar="[MEMBERS]", default="all", shell_complete=complete_agent)
@click.option("-f", "--follow", is_flag=True, help="Follow the logs until Ctrl-C.")
@click.option("-n", "--lines", type=click.IntRange(0, 10_000), default=20, show_default=True, help="Lines per log.")
@name_option
def logs(members: str, follow: bool, lines: int, name: str | None) -> None:
    """Show the logs of agents, also after the cluster has ended.

    MEMBERS is a name, a number, a range such as 1-3, a pattern, or a list of these.
    """
    from moot.lab.cluster.processes.logs import LOG_MAX, read_newest  # slow to import

    run = _find_run(name)
    status = run.status()
    with usage_errors():
        chosen = [agent.name for agent in status.select(parse_selector(members))]
    positions = dict.fromkeys(chosen, 0)
    limit: int | None = lines
    while True:
        for agent in chosen:
            try:
                part = read_newest(Path(status.directory) / f"{agent}.log", positions[agent], LOG_MAX)
            except FileNotFoundError:
                if Path(status.directory).exists():  # the agent is about to start
                    continue
                return
            positions[agent] = part.end
            new_lines = [line.decode(errors="replace") for line in part.data.splitlines()]
            if part.skipped:
                new_lines.insert(0, f"[moot has dropped {part.skipped} bytes of this log]")
            prefix = f"{agent}: " if len(chosen) > 1 else ""
            for line in deque(new_lines, maxlen=limit):
                echo(prefix + line)
        if not follow or isinstance(run, PastRun):
            return
        limit = None
        time.sleep(FOLLOW_INTERVAL)


@click.command("save")
@click.argument("file", type=click.Path(dir_okay=False, writable=True, path_type=Path))
@name_option
def save(file: Path, name: str | None) -> None:
    """Save a cluster's operations or history to FILE, also after the cluster has ended.

    If FILE ends in .toml, the operations are saved as a scenario that `moot lab run` can replay. If it ends in
    .jsonl, the history is saved for `moot lab judge` and the live page.
    """
    cluster = _find_run(name)
    if file.suffix == ".toml":
        from moot.lab.runs.replay import scenario_of  # slow to import
        from moot.lab.runs.scenario_file import dump

        file.write_text(dump(scenario_of(cluster.status(), cluster.commands())), errors="backslashreplace")
    elif file.suffix == ".jsonl":
        file.write_text("".join(f"{line}\n" for line in cluster.history().dump()))
    else:
        raise click.UsageError("FILE must end with .toml for a scenario, or with .jsonl for a history")
    echo(f"cluster {cluster.name}: saved {file}")


def _find_run(name: str | None) -> Cluster | PastRun:
    """A running cluster, or else its last run. Without a name, the latest run will do. Raises ConfigError."""
    running = running_clusters()
    ended = past_runs()
    chosen = choose(name, running) or next(iter(ended), None)
    if chosen in running or chosen is None or chosen not in ended:
        return find(name)
    click.echo(f"cluster {chosen} is not running; this is its last run", err=True)
    return PastRun(chosen)


@click.command("recipe")
@click.argument("name", metavar="[NAME]", required=False)
def recipe(name: str | None) -> None:
    """Print a recipe to start from, or list the built-in ones.

    A recipe tells moot how to run a program. For your own program, run: moot cluster recipe template > my.toml
    """
    from moot.lab.programs.recipe.file import TEMPLATE, built_in_recipes, recipe_path  # slow to import

    paths = {known: recipe_path(known) for known in built_in_recipes()} | {"template": TEMPLATE}
    if name is None:
        for known, path in paths.items():
            click.echo(f"{known:<14}{path.read_text().splitlines()[0].removeprefix('# ')}")
    elif name in paths:
        click.echo(paths[name].read_text(), nl=False)
    else:
        raise click.UsageError(f"there is no recipe {name!r}; choose from {', '.join(paths)}")

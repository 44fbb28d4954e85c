"""`moot cluster`: start a local cluster, inspect it, and shut it down."""

import os
import signal
import sys
import time
import webbrowser
from collections import deque
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any, NoReturn

import click
from click.core import ParameterSource
from msgspec.structs import replace

from moot.cli.console import (
    STOP_SIGNALS,
    Interrupted,
    echo,
    exit_on_signal,
    json_option,
    pairs_of,
    parsed_by,
    print_json,
    print_table,
    usage_errors,
)
from moot.cli.lab.cluster_tables import majority, matrix, status_json, table
from moot.cli.lab.options import complete_agent, name_option, network_option, program_option
from moot.cli.pool.keys import new_key
from moot.gossip import text
from moot.gossip.errors import ConfigError
from moot.gossip.serf.pools import PoolKind
from moot.lab.cluster.client import Cluster, find
from moot.lab.cluster.directory import check_name, running_clusters
from moot.lab.cluster.model import ClusterAgent, ClusterStatus
from moot.lab.model.errors import ClusterError
from moot.lab.model.goals import Agreed
from moot.lab.model.operations import Add
from moot.lab.model.selectors import parse_selector, select
from moot.lab.model.spec import CLIENTS_MAX, PROCESSES_MAX, SERF_PROGRAMS, ClusterSpec, NetworkKind, default_pool
from moot.lab.model.spec_file import load_cluster
from moot.lab.model.views import alive_in

IGNORED_BY_PYTHON = (signal.SIGPIPE, signal.SIGXFSZ)
ADDRESS_VARIABLES = {
    "moot": "NOMAD_ADDR",
    "client": "NOMAD_ADDR",
    "nomad": "NOMAD_ADDR",
    "consul": "CONSUL_HTTP_ADDR",
}
"""The variable from which the clients of a program take its address."""
POLL_INTERVAL = 1.0
"""Seconds between status requests while a command watches a cluster."""


def _size_or_file(text: str) -> int | Path:
    if text.endswith(".toml"):
        return Path(text)
    if not (text.isascii() and text.isdecimal()):
        raise ConfigError(f"{text!r} is neither a number of agents nor a cluster file (FILE.toml)")
    if len(text) > len(str(PROCESSES_MAX)) or not 1 <= int(text) <= PROCESSES_MAX:
        raise ConfigError(f"{text} is not in the range from 1 to {PROCESSES_MAX}")
    return int(text)


@click.group("cluster")
def cluster() -> None:
    """Run N real agents on this machine, each with its own address: moot, Nomad, Consul, or your own service."""


@cluster.command("up", context_settings={"show_default": True})
@click.argument("members", metavar="N|FILE.toml", type=parsed_by(_size_or_file))
@program_option
@network_option
@click.option(
    "--capture",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE.pcap",
    help="Save all packets; needs namespaces.",
)
@click.option(
    "--name",
    default="moot",
    metavar="NAME",
    type=parsed_by(check_name),
    help="The cluster's name. Its members are NAME-1, NAME-2 and so on.",
)
@click.option("--profile", type=click.Choice(["lan", "wan", "local"]), default="local", help="Protocol timing.")
@click.option(
    "--pool",
    type=click.Choice(["nomad", "serf"]),
    help="`nomad` uses Nomad's naming; `serf` lets serf agents join.  [default: nomad; serf with other programs]",
)
@click.option("--with-serf", type=click.IntRange(min=0), default=0, metavar="K", help="Add K real serf agents.")
@click.option("--clients", type=click.IntRange(0, CLIENTS_MAX), default=0, metavar="K", help="Add K client agents.")
@click.option("--encrypt", is_flag=True, help="Encrypt all gossip with a new key, and require an access token.")
@click.option("--label", default="", show_default=False, help="Label all messages.  [default: moot in nomad pools]")
@click.option(
    "--tag", "tags", metavar="K=V", multiple=True, callback=pairs_of, help="A tag for every agent; repeatable."
)
@click.option(
    "--timeout",
    type=click.FloatRange(min=0.1),
    metavar="SECONDS",
    help="Give up if the agents' views do not converge in time.  [default: 30 + N]",
)
@click.option("--open", "in_browser", is_flag=True, help="Open the live page in the browser.")
@click.option("--detach", is_flag=True, help="Leave the cluster running in the background until `moot cluster down`.")
@json_option
def up(timeout: float | None, in_browser: bool, detach: bool, as_json: bool, **options: Any) -> None:
    """Start N agents, or the cluster in a file, and report membership changes. Ctrl-C shuts the cluster down.

    The exit code is 1 if the cluster does not become ready, or 128 + the signal number if startup is interrupted.
    """
    with exit_on_signal("the cluster has ended"), _start(**options) as cluster:
        elapsed = _await_ready(cluster, timeout, quiet=as_json)
        status = cluster.status()
        agents = text.count(len(status.agents), "agent")
        try:
            if as_json:
                print_json(status_json(status) | {"ready_seconds": round(elapsed, 3), "page": cluster.page()})
            else:
                click.echo(f"cluster {cluster.name} is ready: {agents}, {elapsed:.1f} s")
                print_table(*table(status))
                click.echo(f"live page: {cluster.page()}")
            if in_browser:
                webbrowser.open(cluster.page())
            if detach:
                cluster.detach()
            else:
                _report_changes(cluster, status, quiet=as_json)
        except Interrupted:
            click.echo(f"ending {agents}", err=True)


@cluster.command(
    "run", params=[param for param in up.params if param.name not in ("in_browser", "detach", "as_json")]
)
@click.argument("command", metavar="-- COMMAND...", nargs=-1, required=True)
def run(timeout: float | None, command: tuple[str, ...], **options: Any) -> int:
    """Run COMMAND with a temporary cluster, and exit with its code.

    COMMAND gets the variables of `moot cluster env`, such as NOMAD_ADDR and MOOT_ADDR. Messages about the cluster
    go to stderr. SIGINT, SIGTERM and SIGHUP are passed on to COMMAND.

    The exit code is 128 + the signal number when a signal ended COMMAND, 127 when COMMAND does not exist, 126 when it
    cannot be executed, and 1 when the cluster does not become ready.
    """
    with exit_on_signal("the cluster has ended"), _start(**options) as cluster:
        elapsed = _await_ready(cluster, timeout, quiet=False)
        status = cluster.status()
        agents = text.count(len(status.agents), "agent")
        click.echo(f"cluster {cluster.name} is ready: {agents}, {elapsed:.1f} s", err=True)
        return exit_code_of(command, _variables(cluster, status.agents[0]))


@cluster.command("exec")
@click.argument("member", shell_complete=complete_agent)
@click.argument("command", metavar="-- COMMAND...", nargs=-1, required=True)
@name_option
def exec_command(member: str, command: tuple[str, ...], name: str | None) -> int:
    """Run COMMAND at the address of MEMBER, behind its faults, and exit with its code.

    MEMBER is a name or a number. The cluster must use `--network namespaces`. COMMAND reaches only the cluster's
    agents, and the variables of `moot cluster env` point to MEMBER. Signals and exit codes are as for
    `moot cluster run`. COMMAND is killed when the cluster ends.
    """
    from moot.lab.cluster.network.namespaces.entry import visiting  # slow to import

    cluster = find(name)
    agents = {agent.name: agent for agent in cluster.status().agents}
    with usage_errors():
        chosen = select(parse_selector(member), list(agents))
    if len(chosen) != 1:
        raise click.UsageError(f"{member} selects {text.count(len(chosen), 'agent')}; choose one")
    variables = _variables(cluster, agents[chosen[0]])
    host = cluster.host_of(chosen[0])
    with cluster.connect() as connection, visiting(host, connection):
        return exit_code_of(command, variables)


def exit_code_of(command: tuple[str, ...], variables: Mapping[str, str]) -> int:
    """Run a command, forward signals to it, and return its exit code as a shell would.

    Any other thread must block the signals, or it could receive them. The signals stay blocked afterwards, so
    that they cannot interrupt the cluster's shutdown.
    """
    watched = {*STOP_SIGNALS, signal.SIGCHLD}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, watched)
    try:
        pid = os.posix_spawnp(
            command[0], command, os.environ | variables, setsigmask=before, setsigdef=IGNORED_BY_PYTHON
        )
    except OSError as error:
        echo(f"moot: {command[0]} cannot be started: {error.strerror}", err=True)
        return 127 if isinstance(error, FileNotFoundError) else 126
    while True:
        received = signal.sigwaitinfo(watched)
        if received.si_signo == signal.SIGCHLD:
            ended, status = os.waitpid(pid, os.WNOHANG)
            if ended:
                code = os.waitstatus_to_exitcode(status)
                return code if code >= 0 else 128 - code
        elif received.si_code <= 0:  # do not forward Ctrl-C, which the terminal also sends to the command
            os.kill(pid, received.si_signo)


def _start(
    members: int | Path, name: str, network: NetworkKind | None, capture: Path | None, **options: Any
) -> Cluster:
    """Start the supervisor of the cluster that a file or the options describe. Raises UsageError or GossipError."""
    if isinstance(members, Path):
        _refuse_options(options)
        spec = load_cluster(members.read_text(errors="replace"), str(members))
    else:
        with usage_errors():
            spec = _spec_of(members, name, **options)
            spec.check_for_processes()
    spec = replace(spec, network=network or spec.network).for_interactive_use()
    return Cluster.start(spec, name, capture=capture.absolute() if capture else None)


def _refuse_options(names: Collection[str]) -> None:
    context = click.get_current_context()
    for parameter in context.command.params:
        if parameter.name in names and context.get_parameter_source(parameter.name) is not ParameterSource.DEFAULT:
            raise click.UsageError(f"{parameter.opts[0]} cannot be combined with a cluster file; set it in the file")


def _spec_of(
    size: int, name: str, program: str | None, pool: PoolKind | None, with_serf: int, encrypt: bool, **fields: Any
) -> ClusterSpec:
    programs = [program or "moot", "serf"] if with_serf else [program or "moot"]
    return ClusterSpec(
        size=size + with_serf,
        prefix=name,
        program=program or "moot",
        serf=with_serf,
        pool=pool or default_pool(programs),
        keys=(new_key(),) if encrypt else (),
        **fields,
    )


def _await_ready(cluster: Cluster, timeout: float | None, *, quiet: bool) -> float:
    """Start the agents, wait until they agree, and return the elapsed seconds. Raises ClusterError."""
    began = time.monotonic()
    within = timeout or cluster.status().spec.start_timeout
    cluster.start_agents(within)
    size = len(cluster.status().members)
    show_progress = sys.stderr.isatty() and not quiet
    while cluster.wait(Agreed(), 0.2, starting=True) is None:
        counts = [len(alive_in(view)) for view in cluster.status().views.values()]
        if show_progress:
            click.echo(f"\r{counts.count(size)} of {size} agents see all others ", nl=False, err=True)
        if time.monotonic() - began > within:
            raise ClusterError(
                "\n  ".join([f"the agents do not agree after {within:g} s", *cluster.obstacles(Agreed())])
            )
    if show_progress:
        click.echo("\r" + " " * 40 + "\r", nl=False, err=True)
    return time.monotonic() - began


def _report_changes(cluster: Cluster, initial: ClusterStatus, *, quiet: bool) -> NoReturn:
    """Print a line for each member whose status changes, until a signal arrives."""
    before = majority(initial)
    while True:
        time.sleep(POLL_INTERVAL)
        status = cluster.status()
        now = majority(status)
        for name, (seen_as, observers) in now.items():
            if before.get(name) != now[name] and not quiet:
                seen_by = f" (seen by {observers} of {len(status.views)})" if status.views else ""
                echo(f"{time.strftime('%T')} {name}: {seen_as}{seen_by}")
        before = now


@cluster.command("status")
@name_option
@json_option
def status(name: str | None, as_json: bool) -> None:
    """Show the running clusters: their agents, addresses and faults."""
    statuses = [find(chosen).status() for chosen in ([name] if name else running_clusters())]
    if as_json:
        print_json([status_json(status) for status in statuses])
        return
    if not statuses:
        click.echo("no cluster is running; `moot cluster up 3` starts one")
    for status in statuses:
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


@cluster.command("views")
@name_option
def views(name: str | None) -> None:
    """Show each agent's view of each member. Rows are agents, and columns are members.

    Agents with the same view form a group. More than one group means that the agents disagree.
    """
    status = find(name).status()
    click.echo("\n".join(matrix(status)))
    _print_problems(status)


@cluster.command("add")
@click.argument("count", type=click.IntRange(1, 100), metavar="[N]", default=1)
@program_option
@click.option("--serf", "program", flag_value="serf", help="Short for --program serf.")
@name_option
def add(count: int, program: str | None, name: str | None) -> None:
    """Start N more agents, which join the others.

    --program also takes the name of a group. The default is the first group.
    """
    cluster = find(name)
    names = cluster.do(Add(count, program)).agents
    click.echo(f"cluster {cluster.name}: added {', '.join(names)}")


@cluster.command("recipe")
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


@cluster.command("logs")
@click.argument("members", metavar="[MEMBERS]", default="all", shell_complete=complete_agent)
@click.option("-f", "--follow", is_flag=True, help="Follow the logs until Ctrl-C.")
@click.option("-n", "--lines", type=click.IntRange(0, 10_000), default=20, show_default=True, help="Lines per log.")
@name_option
def logs(members: str, follow: bool, lines: int, name: str | None) -> None:
    """Show the logs of agents. MEMBERS is a name, a number, a range such as 1-3, a pattern, or a list of these."""
    from moot.lab.cluster.processes.logs import LOG_MAX, read_newest  # slow to import

    status = find(name).status()
    with usage_errors():
        chosen = select(parse_selector(members), [agent.name for agent in status.agents])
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
        if not follow:
            return
        limit = None
        time.sleep(POLL_INTERVAL / 5)


@cluster.command("save")
@click.argument("file", type=click.Path(dir_okay=False, writable=True, path_type=Path))
@name_option
def save(file: Path, name: str | None) -> None:
    """Save a cluster's operations or history to FILE.

    If FILE ends in .toml, the operations are saved as a scenario that `moot lab run` can replay. If it ends in
    .jsonl, the history is saved for `moot lab judge` and the live page.
    """
    cluster = find(name)
    if file.suffix == ".toml":
        from moot.lab.runs.replay import scenario_of  # slow to import
        from moot.lab.runs.scenario_file import dump

        file.write_text(dump(scenario_of(cluster.status(), cluster.commands())), errors="backslashreplace")
    elif file.suffix == ".jsonl":
        file.write_text("".join(f"{line}\n" for line in cluster.history().dump()))
    else:
        raise click.UsageError("FILE must end with .toml for a scenario, or with .jsonl for a history")
    echo(f"cluster {cluster.name}: saved {file}")


def _variables(cluster: Cluster, agent: ClusterAgent) -> dict[str, str]:
    """The environment variables that point API clients to this agent, with the token of an encrypted cluster."""
    if not agent.url:
        return {}
    if agent.program not in ADDRESS_VARIABLES:
        return {"MOOT_ADDR": agent.url}
    variables = {ADDRESS_VARIABLES[agent.program]: agent.url, "MOOT_ADDR": agent.url}
    if token := cluster.token_for(agent.http):
        variables |= {"NOMAD_TOKEN": token, "MOOT_TOKEN": token, "SERF_RPC_AUTH": token}
    return variables


@cluster.command("env")
@name_option
def env(name: str | None) -> None:
    """Print a shell command that sets NOMAD_ADDR and MOOT_ADDR.

    Both point to the first running agent. For Consul, CONSUL_HTTP_ADDR replaces NOMAD_ADDR. Programs other than
    moot, Nomad and Consul get only MOOT_ADDR.

    For an encrypted cluster, the command also sets NOMAD_TOKEN,
    MOOT_TOKEN and SERF_RPC_AUTH. In sh, bash or zsh, run: eval "$(moot cluster env)"
    """
    cluster = find(name)
    agent = next((agent for agent in cluster.status().members if agent.url and agent.is_running), None)
    if agent is None:
        raise click.ClickException(f"no agent of cluster {cluster.name} serves HTTP; see `moot cluster status`")
    click.echo(f"export {' '.join(f'{key}={value}' for key, value in _variables(cluster, agent).items())}")


@cluster.command("down")
@name_option
@click.option("--all", "everything", is_flag=True, help="Shut down all clusters.")
def down(name: str | None, everything: bool) -> None:
    """Shut down a cluster and all its agents."""
    for cluster in map(find, running_clusters()) if everything else [find(name)]:
        running = sum(not agent.has_ended for agent in cluster.status().agents)
        cluster.end()
        click.echo(f"cluster {cluster.name}: {text.count(running, 'agent')} ended")

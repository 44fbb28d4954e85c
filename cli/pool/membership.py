"""Commands that change the membership: `moot join`, `leave` and `force-leave`."""

from collections.abc import Sequence

import click

from moot.cli.console import (
    client_options,
    complete_member,
    echo,
    print_json,
)
from moot.cli.names import cluster_agent, full_name
from moot.gossip.text import printable
from moot.http.client.api import ApiClient
from moot.http.client.inspection import member_list


@click.command("join")
@click.argument("targets", metavar="ADDR...", nargs=-1, required=True)
@client_options(changes=True)
def join(targets: Sequence[str], client: ApiClient, as_json: bool) -> None:
    """Make an agent join the pool of the agent at ADDR, which is HOST[:PORT], or a local agent such as 3.

    PORT is a gossip port, and defaults to the joining agent's own. The exit code is 1 if every address fails.
    """
    agents = [cluster_agent(client.url, target) for target in targets]
    report = client.join_each(
        [agent.gossip if agent else target for target, agent in zip(targets, agents, strict=True)]
    )
    if as_json:
        print_json(report)
    lines = []
    for result in report.results:
        reason = f": {result.kind.add_hint(result.error)}" if result.kind else ""
        lines.append(printable(f"{result.address}: {result.status}{reason}"))
    if not report.joined:
        raise click.ClickException("\n  ".join(lines))
    if not as_json:
        click.echo("\n".join(lines))


@click.command("leave")
@client_options(changes=True)
def leave(client: ApiClient, as_json: bool) -> None:
    """Make an agent leave its pool and exit. The other members then list it as left."""
    name = client.leave().gossip_name
    if as_json:
        print_json({"name": name})
    else:
        echo(f"{name} has left")


@click.command("force-leave")
@click.argument("names", metavar="NAME...", nargs=-1, required=True, shell_complete=complete_member)
@click.option("--prune", is_flag=True, help="Also remove the members from the lists of all agents.")
@click.option("--force", is_flag=True, help="Prune members even if they are alive.")
@client_options(changes=True)
def force_leave(names: Sequence[str], prune: bool, force: bool, client: ApiClient, as_json: bool) -> None:
    """Mark failed members as left, on every agent of the pool.

    A live member refutes the force-leave and stays in the pool. Other programs act on a prune before the member can
    refute it, so pruning a live member needs --force. The exit code is 1 if any named member has not left.
    """
    listed = member_list(client)
    names = [full_name(client.url, listed.node, listed.members, name, to_remove=True) for name in names]
    alive = [member["Name"] for member in listed.members if member["Name"] in names and member["Status"] == "alive"]
    if prune and alive and not force:
        raise click.ClickException(
            printable(f"nothing was changed, because {listed.observer} sees {', '.join(alive)} as alive. ")
            + "Stop a member and wait until it has failed before you prune it, or add --force"
        )
    report = client.force_leave_each(names, prune=prune)
    if as_json:
        print_json(report)
    else:
        for result in report.results:
            echo(f"{result.name}: {result.before} -> {result.after}, as {report.observer} sees it")
    problems = [printable(f"{result.name}: {result.note}") for result in report.results if not result.done]
    if problems:
        raise click.ClickException("\n  ".join(problems))

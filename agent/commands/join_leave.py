"""Changes of the membership: `moot join`, `leave` and `force-leave`."""

from collections.abc import Sequence

import click

from moot.agent.commands.console import (
    address_option,
    complete_member,
    connected,
    full_names,
    json_option,
    print_json,
)
from moot.gossip.text import join_hint, printable


@click.command("join")
@click.argument("targets", metavar="ADDR...", nargs=-1, required=True)
@address_option
@json_option
def join(targets: Sequence[str], address: str | None, as_json: bool) -> None:
    """Make an agent join the pool of the agent at ADDR, which is HOST[:PORT].

    PORT is the gossip port; the default is that of the agent itself. Exit code 1 if none of the addresses can be
    joined.
    """
    with connected(address, changes=True) as client:
        answer = client.call("PUT", "/v1/moot/join", {"address": targets})
    if as_json:
        print_json(answer)
    lines = []
    for result in answer["results"]:
        reason = f": {result['error']}" if result["error"] else ""
        advice = f". Hint: {found}" if (found := join_hint(result["error"])) else ""
        lines.append(printable(f"{result['address']}: {result['status']}{reason}{advice}"))
    if not answer["joined"]:
        raise click.ClickException("\n  ".join(lines))
    if not as_json:
        click.echo("\n".join(lines))


@click.command("leave")
@address_option
@json_option
def leave(address: str | None, as_json: bool) -> None:
    """Make an agent leave its pool and exit. The other members then list it as left."""
    with connected(address, changes=True) as client:
        name = client.agent()["gossip_name"]
        client.leave()
    if as_json:
        print_json({"name": name})
    else:
        click.echo(f"{printable(name)} has left")


@click.command("force-leave")
@click.argument("names", metavar="NAME...", nargs=-1, required=True, shell_complete=complete_member)
@click.option("--prune", is_flag=True, help="Also remove the members from the lists of all agents.")
@address_option
@json_option
def force_leave(names: Sequence[str], prune: bool, address: str | None, as_json: bool) -> None:
    """Mark failed members as left, on every agent of the pool.

    A member that is alive refutes this and stays. Exit code 1 if a member has not left afterwards.
    """
    with connected(address, changes=True) as client:
        answer = client.call("PUT", "/v1/moot/force-leave", {"name": full_names(client, names), "prune": int(prune)})
    if as_json:
        print_json(answer)
    for result in answer["results"] if not as_json else ():
        change = f"{result['before']} -> {result['after']}, as {answer['observer']} sees it"
        click.echo(printable(f"{result['name']}: {change}"))
    problems = [printable(f"{each['name']}: {each['note']}") for each in answer["results"] if not each["done"]]
    if problems:
        raise click.ClickException("\n  ".join(problems))

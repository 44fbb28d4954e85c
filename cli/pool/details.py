"""Commands for the details that one agent knows: `moot view`, `info`, `rtt` and `tags`."""

import json
from collections.abc import Mapping, Sequence

import click
import msgspec

from moot.cli.arguments import address_option, json_option, pairs_of
from moot.cli.connection import client_options, complete_member, connected
from moot.cli.console import Cell, StatusCell, echo, print_json, print_table, print_wrapped
from moot.cli.names import full_names
from moot.common.text import count, natural, printable
from moot.http.client.api import ApiClient
from moot.http.encoding import unix_time
from moot.http.schema import Contact, MemberView

VIEW_HEAD = ("Name", "Status", "Inc", "Flaps", "UDP", "TCP", "RTT", "Last change")


@click.command("view")
@click.argument("names", metavar="[NAME]...", nargs=-1, shell_complete=complete_member)
@client_options()
def view(names: Sequence[str], client: ApiClient, as_json: bool) -> None:
    """Show what one agent knows about each member, or only about NAME.

    Inc is the incarnation number. Flaps counts how often the member failed and soon came back. UDP and TCP show
    whether the member answered when this agent last contacted it. --json adds details, such as the protocol versions.
    """
    known = client.view()
    if names:
        wanted = full_names(client, names)
        known.members = [member for member in known.members if member.name in wanted]
    known.members.sort(key=lambda member: natural(member.name))
    if as_json:
        print_json(known)
        return
    now = unix_time(known.time)
    health = "healthy"
    if known.health_score:
        health = f"slow (health score {known.health_score}), so it waits longer for answers"
    members = count(len(known.members), "member")
    print_wrapped("", f"{printable(known.name)} sees {members}; the agent itself is {health}")
    print_table(VIEW_HEAD, [_view_row(member, now) for member in known.members])
    for member in known.members:
        if member.suspicion:
            accusers = ", ".join(member.suspicion.accusers)
            remaining = max(0.0, unix_time(member.suspicion.until) - now)
            line = f"{member.name} is suspected by {accusers}, and has {remaining:.1f} s left to refute"
            print_wrapped("", printable(line))


def _view_row(member: MemberView, now: float) -> list[Cell]:
    status = "suspect" if member.suspicion else member.status
    rtt = member.rtt.measured
    change = member.change
    return [
        member.name,
        StatusCell(status, status),
        str(member.incarnation),
        str(member.flaps),
        _contact_cell(member.udp),
        _contact_cell(member.tcp),
        "" if rtt is None else f"{1000 * rtt:.1f} ms",
        f"{change.kind} {_age(now - unix_time(change.time))}" if change else "",
    ]


def _contact_cell(contact: Contact) -> str:
    return {"self": "-", "unknown": "?"}.get(contact.state, contact.state)


def _age(seconds: float) -> str:
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit} ago"
    return f"{max(0.0, seconds):.0f} s ago"


@click.command("info")
@client_options()
def info(client: ApiClient, as_json: bool) -> None:
    """Show the addresses, state and counters of an agent.

    Counters that are 0 are omitted. See docs/guides/monitoring.md for what each counter means.
    """
    agent = msgspec.to_builtins(client.agent(), order="sorted")
    stats = client.self_()["stats"]
    if as_json:
        print_json({"agent": agent, "stats": stats})
        return
    blocks = {key: value for key, value in agent.items() if isinstance(value, dict)}
    scalars = {key: value for key, value in agent.items() if key not in blocks}
    for title, block in {"agent": scalars, **blocks, **stats}.items():
        click.echo(title)
        for key, value in sorted(block.items()):
            if value != 0 or title == "agent":
                echo(f"  {key} = {value if isinstance(value, str) else json.dumps(value)}")


@click.command("rtt")
@click.argument("start", metavar="A", shell_complete=complete_member)
@click.argument("end", metavar="[B]", required=False, shell_complete=complete_member)
@client_options()
def rtt(start: str, end: str | None, client: ApiClient, as_json: bool) -> None:
    """Estimate the round-trip time between members A and B from their network coordinates.

    B defaults to the agent that this command connects to. Estimates become reliable after a few dozen probes.
    """
    names = full_names(client, [start, end] if end else [start])
    trip = client.round_trip(*names)
    if as_json:
        print_json(trip)
    else:
        echo(f"{trip.start} <-> {trip.end}: {1000 * trip.seconds:.3f} ms estimated")


@click.command("tags")
@click.option(
    "--set", "changed", metavar="KEY=VALUE", multiple=True, callback=pairs_of, help="Set a tag; repeatable."
)
@click.option("--delete", "deleted", metavar="KEY", multiple=True, help="Delete a tag; repeatable.")
@address_option
@json_option
def tags(changed: Mapping[str, str], deleted: Sequence[str], address: str | None, as_json: bool) -> None:
    """Show or change an agent's tags. Changes last until the agent restarts.

    All tags together are limited to 512 bytes. A Nomad server's built-in tags, such as role and region, cannot
    be changed.
    """
    is_change = bool(changed or deleted)
    with connected(address, changes=is_change) as client:
        response = client.change_tags(changed, deleted) if is_change else client.tags()
    if as_json:
        print_json(response)
        return
    lines = [printable(f"{key}={value}") for key, value in sorted(response.tags.items())]
    click.echo("\n".join(lines) or f"{printable(response.name)} has no tags")

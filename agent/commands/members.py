"""Views of members and agents: `moot members`, `view`, `info`, `rtt` and `tags`."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any

import click

from moot.agent.commands.console import (
    address_option,
    complete_member,
    connected,
    full_names,
    json_option,
    members_of,
    names_of,
    pairs_of,
    print_json,
    print_table,
)
from moot.gossip.faults.selectors import natural
from moot.gossip.text import address_of, count, printable, tag_text

VIEW_HEAD = ("Name", "Status", "Inc", "Flaps", "UDP", "TCP", "RTT", "Last change")

Row = Mapping[str, Any]
"""A member as /v1/moot/view has it."""


def _expression(_ctx: click.Context, _param: click.Parameter, value: str) -> re.Pattern[str]:
    try:
        return re.compile(value)
    except re.error as error:
        raise click.BadParameter(f"{value!r} is not a regular expression: {error}") from None


def _expressions(ctx: click.Context, param: click.Parameter, values: Sequence[str]) -> dict[str, re.Pattern[str]]:
    return {key: _expression(ctx, param, value) for key, value in pairs_of(ctx, param, values).items()}


@click.command("members")
@click.option("--status", metavar="RE", default=".*", callback=_expression, help="Only members whose status matches.")
@click.option("--name", metavar="RE", default=".*", callback=_expression, help="Only members whose name matches.")
@click.option(
    "--tag",
    "tags",
    metavar="KEY=RE",
    multiple=True,
    callback=_expressions,
    help="Only members whose tag matches; repeatable.",
)
@click.option("--detailed", is_flag=True, help="Show all tags.")
@address_option
@json_option
def members(
    status: re.Pattern[str],
    name: re.Pattern[str],
    tags: Mapping[str, re.Pattern[str]],
    detailed: bool,
    address: str | None,
    as_json: bool,
) -> None:
    """List the members of the pool, as one agent sees them.

    RE is a regular expression for the whole value. Names match with or without their region.
    """
    with connected(address) as client:
        observer, known = members_of(client)
    found = [
        member
        for member in known
        if status.fullmatch(member["Status"])
        and any(map(name.fullmatch, names_of(member)))
        and all(expression.fullmatch((member["Tags"] or {}).get(key, "")) for key, expression in tags.items())
    ]
    if as_json:
        print_json({"observer": observer, "members": found})
        return
    statuses = [member["Status"] for member in found]
    counts = [f"{statuses.count(each)} {each}" for each in dict.fromkeys(sorted(statuses))]
    click.echo(f"{printable(observer['name'])} ({observer['address']}) sees {', '.join(counts) or 'no such member'}")
    head = ["Tags"]
    if not detailed and all((member["Tags"] or {}).get("role") == "nomad" for member in known):
        head = ["Build", "Datacenter", "Region"]
    rows = []
    for member in found:
        found_tags = member["Tags"] or {}
        last = (
            [tag_text(found_tags)] if head == ["Tags"] else [found_tags.get(k, "") for k in ("build", "dc", "region")]
        )
        rows.append([member["Name"], address_of(member), member["Status"], *last])
    print_table(["Name", "Address", "Status", *head], rows)


@click.command("view")
@click.argument("names", metavar="[NAME]...", nargs=-1, shell_complete=complete_member)
@address_option
@json_option
def view(names: Sequence[str], address: str | None, as_json: bool) -> None:
    """Show what one agent knows about each member, or about those named.

    Inc is the incarnation. Flaps counts how often the member failed and soon came back. UDP and TCP tell whether it
    answered when this agent contacted it last. --json has more, such as the protocol versions.
    """
    with connected(address) as client:
        answer = client.view()
        wanted = full_names(client, names) if names else [row["name"] for row in answer["members"]]
    rows = [row for row in answer["members"] if row["name"] in wanted]
    rows.sort(key=lambda row: natural(row["name"]))
    if as_json:
        print_json({**answer, "members": rows})
        return
    name, score, now = printable(answer["name"]), answer["health_score"], _seconds(answer["time"])
    health = f"slow (health score {score}), so it waits longer for answers" if score else "healthy"
    click.echo(f"{name} sees {count(len(rows), 'member')}, and is {health}")
    print_table(VIEW_HEAD, [_view_row(row, now) for row in rows])
    for line in _suspicions(rows, now):
        click.echo(line)


def _view_row(row: Row, now: float) -> list[str]:
    states = {"self": "-", "unknown": "?"}
    rtt, change = row["rtt"]["measured"], row["change"]
    return [
        row["name"],
        "suspect" if row["suspicion"] else row["status"],
        str(row["incarnation"]),
        str(row["flaps"]),
        *(states.get(row[way]["state"], row[way]["state"]) for way in ("udp", "tcp")),
        "" if rtt is None else f"{1000 * rtt:.1f} ms",
        f"{change['kind']} {_age(now - _seconds(change['time']))}" if change else "",
    ]


def _suspicions(rows: Sequence[Row], now: float) -> Iterator[str]:
    """Lines about suspected members."""
    for row in rows:
        if suspicion := row["suspicion"]:
            accusers = ", ".join(map(printable, suspicion["accusers"]))
            left = max(0.0, _seconds(suspicion["until"]) - now)
            yield f"{printable(row['name'])} is suspected by {accusers}, and has {left:.1f} s left to refute"


def _seconds(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()


def _age(seconds: float) -> str:
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit} ago"
    return f"{max(0.0, seconds):.0f} s ago"


@click.command("info")
@address_option
@json_option
def info(address: str | None, as_json: bool) -> None:
    """Show the addresses, state and counters of an agent.

    Counters that are 0 are left out. docs/monitoring.md explains them.
    """
    with connected(address) as client:
        agent, stats = client.agent(), client.self_()["stats"]
    if as_json:
        print_json({"agent": agent, "stats": stats})
        return
    blocks = {key: value for key, value in agent.items() if isinstance(value, dict)}
    facts = {key: value for key, value in agent.items() if key not in blocks}
    for title, block in {"agent": facts, **blocks, **stats}.items():
        click.echo(title)
        for key, value in sorted(block.items()):
            if value != 0 or title == "agent":
                click.echo(printable(f"  {key} = {value if isinstance(value, str) else json.dumps(value)}"))


@click.command("rtt")
@click.argument("start", metavar="A", shell_complete=complete_member)
@click.argument("end", metavar="[B]", required=False, shell_complete=complete_member)
@address_option
@json_option
def rtt(start: str, end: str | None, address: str | None, as_json: bool) -> None:
    """Estimate the round-trip time between members A and B from their network coordinates.

    Without B, it is the time between A and the agent that is asked. Estimates are good after some tens of probes.
    """
    with connected(address) as client:
        names = full_names(client, filter(None, (start, end)))
        found = client.call("GET", "/v1/moot/rtt", list(zip(("from", "to"), names, strict=False)))
    if as_json:
        print_json(found)
    else:
        click.echo(printable(f"{found['from']} <-> {found['to']}: {1000 * found['seconds']:.3f} ms estimated"))


@click.command("tags")
@click.option("--set", "changed", metavar="KEY=VALUE", multiple=True, callback=pairs_of, help="Repeatable.")
@click.option("--delete", "deleted", metavar="KEY", multiple=True, help="Repeatable.")
@address_option
@json_option
def tags(changed: Mapping[str, str], deleted: Sequence[str], address: str | None, as_json: bool) -> None:
    """Show the tags of an agent, or change them until it restarts.

    All tags together have at most 512 bytes. Tags that a Nomad server sets itself, such as role and region, cannot be
    changed.
    """
    with connected(address, changes=bool(changed or deleted)) as client:
        if changed or deleted:
            found = client.call("PUT", "/v1/moot/tags", body={"set": changed, "delete": deleted})
        else:
            found = client.call("GET", "/v1/moot/tags")
    if as_json:
        print_json(found)
        return
    lines = [printable(f"{key}={value}") for key, value in sorted(found["tags"].items())]
    click.echo("\n".join(lines) or f"{printable(found['name'])} has no tags")

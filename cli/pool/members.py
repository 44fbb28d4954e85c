"""Commands about members: `moot members`, `view`, `info`, `rtt`, `tags`, `join`, `leave` and `force-leave`."""

import json
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import click

from moot.cli.console import (
    address_option,
    client_options,
    complete_member,
    connected,
    echo,
    full_name,
    full_names,
    inspected,
    json_option,
    names_of,
    pairs_of,
    print_json,
    print_table,
    print_wrapped,
)
from moot.gossip.text import address_of, count, natural, printable, tag_text, with_join_hint
from moot.http.client.api import ApiClient
from moot.http.client.inspection import Member, member_list

VIEW_HEAD = ("Name", "Status", "Inc", "Flaps", "UDP", "TCP", "RTT", "Last change")
NOMAD_COLUMNS = {"Build": "build", "Datacenter": "dc", "Region": "region"}
CONSUL_COLUMNS = {"Role": "role", "Build": "build", "Datacenter": "dc"}


def _expression(value: str) -> re.Pattern[str]:
    try:
        return re.compile(value)
    except re.error as error:
        raise click.BadParameter(f"{value!r} is not a regular expression: {error}") from None


def _expressions(ctx: click.Context, param: click.Parameter, values: Sequence[str]) -> dict[str, re.Pattern[str]]:
    return {key: _expression(value) for key, value in pairs_of(ctx, param, values).items()}


@click.command("members")
@click.option("--status", metavar="RE", default=".*", type=_expression, help="Filter by status, such as failed.")
@click.option("--name", metavar="RE", default=".*", type=_expression, help="Filter by name.")
@click.option(
    "--tag", "tags", metavar="KEY=RE", multiple=True, callback=_expressions, help="Filter by tag; repeatable."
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

    RE is a regular expression that must match the whole value. Names match with or without their region.
    The agent can also be real Nomad or Consul.
    """
    with inspected(address) as client:
        listed = member_list(client)
    observer = {"name": listed.node, "region": listed.region, "datacenter": listed.datacenter, "address": client.url}
    matches = [
        member
        for member in listed.members
        if status.fullmatch(member["Status"])
        and any(map(name.fullmatch, names_of(member)))
        and all(expression.fullmatch((member["Tags"] or {}).get(key, "")) for key, expression in tags.items())
    ]
    if as_json:
        print_json({"observer": observer, "members": matches})
        return
    statuses = Counter(member["Status"] for member in matches)
    summary = ", ".join(f"{statuses[key]} {key}" for key in sorted(statuses))
    echo(f"{observer['name']} ({observer['address']}) sees {summary or 'no matching members'}")
    columns = {} if detailed else _tag_columns(listed.members)
    rows = []
    for member in matches:
        own_tags = member["Tags"] or {}
        details = [tag_text(own_tags)]
        if columns:  # Consul's build is VERSION:REVISION, even without a revision
            details = [own_tags.get(key, "").removesuffix(":") for key in columns.values()]
        rows.append([member["Name"], address_of(member), member["Status"], *details])
    print_table(["Name", "Address", "Status", *(columns or ["Tags"])], rows)


def _tag_columns(members: Sequence[Member]) -> Mapping[str, str]:
    """The tags that get their own columns, by title. Empty unless the pool has Nomad's or Consul's servers."""
    all_tags = [member["Tags"] or {} for member in members]
    if all(tags.get("role") == "nomad" for tags in all_tags):
        return NOMAD_COLUMNS
    if any(tags.get("role") == "consul" and "raft_vsn" in tags for tags in all_tags):
        return CONSUL_COLUMNS
    return {}


@click.command("view")
@click.argument("names", metavar="[NAME]...", nargs=-1, shell_complete=complete_member)
@client_options()
def view(names: Sequence[str], client: ApiClient, as_json: bool) -> None:
    """Show what one agent knows about each member, or only about NAME.

    Inc is the incarnation number. Flaps counts how often the member failed and soon came back. UDP and TCP show
    whether the member answered when this agent last contacted it. --json adds details, such as the protocol versions.
    """
    response = client.view()
    wanted = full_names(client, names) if names else [row["name"] for row in response["members"]]
    rows = [row for row in response["members"] if row["name"] in wanted]
    rows.sort(key=lambda row: natural(row["name"]))
    if as_json:
        print_json({**response, "members": rows})
        return
    name, score, now = printable(response["name"]), response["health_score"], _seconds(response["time"])
    health = f"slow (health score {score}), so it waits longer for answers" if score else "healthy"
    print_wrapped("", f"{name} sees {count(len(rows), 'member')}; the agent itself is {health}")
    print_table(VIEW_HEAD, [_view_row(row, now) for row in rows])
    for row in rows:
        if suspicion := row["suspicion"]:
            accusers = ", ".join(suspicion["accusers"])
            remaining = max(0.0, _seconds(suspicion["until"]) - now)
            line = f"{row['name']} is suspected by {accusers}, and has {remaining:.1f} s left to refute"
            print_wrapped("", printable(line))


def _view_row(row: Mapping[str, Any], now: float) -> list[str]:
    states = {"self": "-", "unknown": "?"}
    rtt, change = row["rtt"]["measured"], row["change"]
    return [
        row["name"],
        "suspect" if row["suspicion"] else row["status"],
        str(row["incarnation"]),
        str(row["flaps"]),
        *(states.get(row[protocol]["state"], row[protocol]["state"]) for protocol in ("udp", "tcp")),
        "" if rtt is None else f"{1000 * rtt:.1f} ms",
        f"{change['kind']} {_age(now - _seconds(change['time']))}" if change else "",
    ]


def _seconds(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()


def _age(seconds: float) -> str:
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit} ago"
    return f"{max(0.0, seconds):.0f} s ago"


@click.command("info")
@client_options()
def info(client: ApiClient, as_json: bool) -> None:
    """Show the addresses, state and counters of an agent.

    Counters that are 0 are omitted. See docs/monitoring.md for what each counter means.
    """
    agent, stats = client.agent(), client.self_()["stats"]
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
    names = full_names(client, filter(None, (start, end)))
    response = client.call("GET", "/v1/moot/rtt", list(zip(("from", "to"), names, strict=False)))
    if as_json:
        print_json(response)
    else:
        echo(f"{response['from']} <-> {response['to']}: {1000 * response['seconds']:.3f} ms estimated")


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
    with connected(address, changes=bool(changed or deleted)) as client:
        if changed or deleted:
            response = client.call("PUT", "/v1/moot/tags", body={"set": changed, "delete": deleted})
        else:
            response = client.call("GET", "/v1/moot/tags")
    if as_json:
        print_json(response)
        return
    lines = [printable(f"{key}={value}") for key, value in sorted(response["tags"].items())]
    click.echo("\n".join(lines) or f"{printable(response['name'])} has no tags")


@click.command("join")
@click.argument("targets", metavar="ADDR...", nargs=-1, required=True)
@client_options(changes=True)
def join(targets: Sequence[str], client: ApiClient, as_json: bool) -> None:
    """Make an agent join the pool of the agent at ADDR, which is HOST[:PORT].

    PORT is a gossip port, and defaults to the joining agent's own. The exit code is 1 if every address fails.
    """
    response = client.call("PUT", "/v1/moot/join", {"address": targets})
    if as_json:
        print_json(response)
    lines = []
    for result in response["results"]:
        reason = f": {with_join_hint(result['error'])}" if result["error"] else ""
        lines.append(printable(f"{result['address']}: {result['status']}{reason}"))
    if not response["joined"]:
        raise click.ClickException("\n  ".join(lines))
    if not as_json:
        click.echo("\n".join(lines))


@click.command("leave")
@client_options(changes=True)
def leave(client: ApiClient, as_json: bool) -> None:
    """Make an agent leave its pool and exit. The other members then list it as left."""
    name = client.agent()["gossip_name"]
    client.leave()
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
    names = [full_name(listed.node, listed.members, name) for name in names]
    alive = [member["Name"] for member in listed.members if member["Name"] in names and member["Status"] == "alive"]
    if prune and alive and not force:
        raise click.ClickException(
            printable(f"nothing was changed, because {listed.observer} sees {', '.join(alive)} as alive. ")
            + "Stop a member and wait until it has failed before you prune it, or add --force"
        )
    response = client.call("PUT", "/v1/moot/force-leave", {"name": names, "prune": int(prune)})
    if as_json:
        print_json(response)
    else:
        for result in response["results"]:
            echo(f"{result['name']}: {result['before']} -> {result['after']}, as {response['observer']} sees it")
    problems = [
        printable(f"{result['name']}: {result['note']}") for result in response["results"] if not result["done"]
    ]
    if problems:
        raise click.ClickException("\n  ".join(problems))

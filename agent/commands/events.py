"""Events, queries and logs: `moot event`, `events`, `query` and `monitor`."""

import json
import time
from base64 import b64decode
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from datetime import datetime
from typing import Any

import click

from moot.agent.commands.console import (
    address_option,
    complete_member,
    connected,
    full_names,
    input_of,
    json_option,
    members_of,
    names_of,
    pairs_of,
    print_json,
)
from moot.gossip.text import count, printable
from moot.http.client import EventFollower, Unreachable

RECONNECT_INTERVAL = 1.0


@click.command("event")
@click.argument("name")
@click.argument("payload", default="")
@click.option("--coalesce", is_flag=True, help="Of several such events at once, members need only the newest.")
@address_option
@json_option
def event(name: str, payload: str, coalesce: bool, address: str | None, as_json: bool) -> None:
    """Send a user event to every member of the pool.

    PAYLOAD is a text, or - for standard input. Name and payload have at most 512 bytes. The command does not wait
    until the event has arrived.
    """
    content = input_of(payload)
    with connected(address, changes=True) as client:
        client.event(name, content, coalesce=coalesce)
    if as_json:
        print_json({"name": name, "size": len(content), "coalesce": coalesce})
    else:
        click.echo(f"event {printable(name)} sent with {count(len(content), 'byte')}")


@click.command("events")
@click.option("--kind", "kinds", metavar="KIND", multiple=True, help="Such as joined, failed or left; repeatable.")
@click.option(
    "--member",
    "members",
    metavar="NAME",
    multiple=True,
    shell_complete=complete_member,
    help="Only events about this member; repeatable.",
)
@click.option(
    "--since", metavar="TIME", default="", help="Begin with events of the last 5m, with the start, or after an id."
)
@click.option("--no-follow", is_flag=True, help="End with the newest event.")
@click.option("--count", "limit", type=click.IntRange(min=1), metavar="N", help="End after N events.")
@address_option
@json_option
def events(
    kinds: Sequence[str],
    members: Sequence[str],
    since: str,
    no_follow: bool,
    limit: int | None,
    address: str | None,
    as_json: bool,
) -> None:
    """Follow what happens in the pool, as one agent sees it, until Ctrl-C.

    With --json, every line is an object; docs/events.md describes them. After a lost connection the command goes on
    with the next event. If the agent no longer has it, there is an event of the kind gap.
    """
    since = since or ("start" if no_follow else "")
    is_duration = since[-1:] in ("s", "m", "h")
    with connected(address) as client:
        known = members_of(client)[1] if members else []
        full = {name: member["Name"] for member in known for name in names_of(member)}
        query = [("kind", kind) for kind in kinds]
        query += [("member", full.get(name, name)) for name in members]  # others may join later
        query += [("since" if is_duration else "after", since)] if since else []
        query += [("follow", "false")] if no_follow else []
        for number, found in enumerate(_reconnecting(EventFollower(client, query)), 1):
            click.echo(json.dumps(found) if as_json else event_line(found))
            if number == limit:
                return


def _reconnecting(follower: EventFollower) -> Iterator[Mapping[str, Any]]:
    """The events of all connections. Raises Unreachable if the first one fails."""
    was_connected = False
    while True:
        try:
            yield from follower
            return
        except Unreachable as error:
            if follower.is_connected:
                click.echo(f"moot: {printable(str(error))} Trying again.", err=True)
            elif not was_connected:
                raise
            was_connected = True
        time.sleep(RECONNECT_INTERVAL)


def event_line(event: Mapping[str, Any]) -> str:
    """An event as text, such as `12:03:04 suspected  web-2.global 10.0.0.2:4648 accused by web-1.global`."""
    clock = datetime.fromisoformat(event["time"]).astimezone().strftime("%H:%M:%S")
    if event["kind"] == "gap":
        words = [count(event["lost"], "event is", "events are") if event.get("lost") else "events may be", "missing"]
    else:
        member = event.get("member")
        words = [member["name"], member["address"]] if member else [event["name"]]
        labels = {
            "accuser": "accused by",
            "sender": "from",
            "other": "also claimed by",
            "flaps": "flaps:",
            "reason": "because",
        }
        words += [f"{label} {event[key]}" for key, label in labels.items() if event.get(key)]
        if event.get("text"):
            words.append(repr(event["text"]))
        elif event.get("payload"):
            words.append("with a binary payload; see --json")
    return f"{clock} {event['kind']:<10} {' '.join(map(printable, words))}"


@click.command("query")
@click.argument("name")
@click.argument("payload", default="")
@click.option(
    "--node",
    "nodes",
    metavar="NAME",
    multiple=True,
    shell_complete=complete_member,
    help="Ask only this member; repeatable.",
)
@click.option(
    "--tag",
    "tags",
    metavar="KEY=RE",
    multiple=True,
    callback=pairs_of,
    help="Ask only members whose tag matches; repeatable. RE can match a part of the tag.",
)
@click.option("--timeout", type=click.FloatRange(0.01), metavar="SECONDS", help="[default: by the size of the pool]")
@click.option(
    "--relay-factor",
    type=click.IntRange(0, 255),
    default=0,
    metavar="N",
    help="Send each response also through N other members, in case packets are lost.",
)
@address_option
@json_option
def query(
    name: str,
    payload: str,
    nodes: Sequence[str],
    tags: Mapping[str, str],
    timeout: float | None,
    relay_factor: int,
    address: str | None,
    as_json: bool,
) -> None:
    """Send a query to every member of the pool, and print the responses as they arrive.

    PAYLOAD is a text, or - for standard input. With --json, every line is an object of the type asked, ack, response
    or done. The exit code is 0 even if no member responds.
    """
    content = input_of(payload)
    with connected(address) as client:
        replies = client.query(
            name,
            content,
            nodes=full_names(client, nodes) if nodes else (),
            tags=tags,
            relay_factor=relay_factor,
            timeout=timeout or 0.0,
        )
        with closing(replies):
            for reply in replies:
                click.echo(json.dumps(reply) if as_json else reply_text(reply))


def reply_text(reply: Mapping[str, Any]) -> str:
    """A line of the API's response, for people. A text of several lines begins below the member's name."""
    sender = printable(reply.get("from", ""))
    match reply["type"]:
        case "asked":
            return f"waiting up to {reply['timeout']:g} s for responses"
        case "ack":
            return f"{sender} received the query"
        case "done":
            return f"{count(reply['acks'], 'ack')}, {count(reply['responses'], 'response')}"
    if "text" not in reply:
        return f"{sender}: {count(len(b64decode(reply['payload'])), 'byte')}; see --json"
    lines = [printable(line) for line in reply["text"].splitlines()]
    return f"{sender}: {''.join(lines)}" if len(lines) < 2 else "\n  ".join([f"{sender}:", *lines])


@click.command("monitor")
@click.option("--log-level", metavar="LEVEL", default="info", help="From trace to error, also below the agent's own.")
@address_option
@json_option
def monitor(log_level: str, address: str | None, as_json: bool) -> None:
    """Follow the log of an agent until Ctrl-C, or until the agent exits."""
    with connected(address) as client:
        for line in client.log([("log_level", log_level), ("log_json", json.dumps(as_json))]):
            click.echo(line if as_json else printable(line))
    raise click.ClickException("the log has ended, because the agent exits")

"""`moot why`: what is wrong with a pool, and which command helps."""

import os
import socket
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any, Final

import click

from moot.agent.commands.console import (
    Member,
    address_option,
    complete_member,
    connected,
    echo,
    full_name,
    json_option,
    members_of,
    print_json,
)
from moot.agent.why import ANSWERS, Facts, Finding, findings, some
from moot.gossip.errors import GossipError
from moot.gossip.text import count, printable
from moot.http.client import ApiClient, ApiError, EventFollower, Unreachable
from moot.http.situations import explain, situations

SINCE: Final = "5m"
"""Age of the oldest events that count."""
PING: Final = "_serf_ping"
"""A query that every agent acknowledges, real serf agents too."""
PING_TIMEOUT: Final = 2.0
PORT_TIMEOUT: Final = 1.0
PORTS_MAX: Final = 64
"""How many members that failed or left are checked."""
NO_ANSWER: Final = "does not answer"


class NotAsked(click.ClickException):
    """The agent could not be asked."""

    exit_code = 2


@click.command("why")
@click.argument("member", required=False, shell_complete=complete_member)
@address_option
@json_option
def why(member: str | None, address: str | None, as_json: bool) -> int:
    """Find out what is wrong with the pool, or with one member, and which command helps.

    The agent can also be one of Nomad, or of Serf at its RPC address. Exit code 1 if something is wrong, 2 if the
    agent cannot be asked.
    """
    try:
        with connected(address) as client:
            facts, unchecked = ask(client)
            name = full_name(facts.observer, facts.members.values(), member) if member else ""
    except (click.ClickException, GossipError) as error:
        raise NotAsked(str(error)) from None
    found = [it for it in findings(facts) if not name or name in (*it.members, *it.others)]
    if as_json:
        listing = [
            {
                "situation": it.situation,
                "members": it.members,
                "text": explain(it.situation),
                "evidence": it.evidence,
                "command": it.command(facts.members),
            }
            for it in found
        ]
        print_json({"observer": facts.observer, "findings": listing, "unchecked": unchecked})
    else:
        sight = f"{count(len(facts.members), 'member')} and {count(len(found), 'problem') if found else 'no problem'}"
        echo(f"{facts.observer} sees {sight}{f' with {name}' if name else ''}")
        _print(facts, found, unchecked)
    return int(bool(found))


def _print(facts: Facts, found: Sequence[Finding], unchecked: Sequence[str]) -> None:
    for it in found:
        words = situations()[it.situation]
        click.echo(f"\n{click.style(printable(some(it.members)), bold=True)}: {words['is']}")
        lines = [words["why"], f"Evidence: {it.evidence}", f"Run: {it.command(facts.members)}"]
        click.echo("\n".join(f"  {printable(line)}" for line in lines if line != "Run: "))
    if unchecked:
        click.echo("\n".join(["\nNot checked:", *(f"  {printable(line)}" for line in unchecked)]))


def ask(client: ApiClient) -> tuple[Facts, list[str]]:
    """What an agent knows about its pool, and what could not be checked."""
    more: dict[str, Any] = {}
    try:
        answer, known = members_of(client)
    except Unreachable as error:
        observer, known = _ask_serf(client, error)
    else:
        observer = full_name(answer["name"], known, answer["name"])
        try:
            more = _ask_moot(client, [it["Name"] for it in known if it["Status"] == "alive"])
        except ApiError as error:
            if error.status not in (404, 501):  # an agent of Nomad, or a client
                raise
    gone = [member for member in known if member["Status"] in ("failed", "left")]
    with ThreadPoolExecutor(PORTS_MAX) as pool:
        ports = dict(pool.map(_knock, gone[:PORTS_MAX]))
    unchecked = [] if more else ["events, lost packets and keys, which only agents of moot report"]
    hidden = [member["Name"] for member in gone if ports.get(member["Name"], NO_ANSWER) == NO_ANSWER]
    if hidden:
        unchecked.append(f"whether these agents still run, because nothing answered from here: {some(hidden)}")
    return Facts(observer=observer, members={it["Name"]: it for it in known}, ports=ports, **more), unchecked


def _ask_moot(client: ApiClient, alive: list[str]) -> dict[str, Any]:
    """The facts that only an agent of moot has."""
    rows = client.view()["members"]
    missing = set(alive)
    for _ in range(2):  # one lost packet is no problem
        if missing:
            with closing(client.query(PING, timeout=PING_TIMEOUT)) as replies:
                missing -= {reply["from"] for reply in replies if reply["type"] == "ack"}
    return {
        "view": {row["name"]: row for row in rows},
        "unanswered": sorted(missing),
        "events": list(EventFollower(client, [("since", SINCE), ("follow", "false")])),
        "join_errors": client.agent()["join_errors"],
    }


def _ask_serf(client: ApiClient, error: Unreachable) -> tuple[str, list[Member]]:
    """The name and the members of a serf agent. Raises `error` if there is none."""
    from moot.agent.serf_rpc.client import RpcClient, RpcError

    address = client.url.rpartition("/")[2]
    try:
        with RpcClient(address, os.environ.get("SERF_RPC_AUTH", ""), timeout=5.0) as serf:
            name, members = serf.stats()["agent"]["name"], serf.members()
    except RpcError as refusal:
        raise click.ClickException(f"{address}: {refusal}; SERF_RPC_AUTH is the key for Serf's RPC") from None
    except (OSError, GossipError, ValueError):
        raise error from None
    return name, [
        {
            "Name": it.name,
            "Addr": it.address.host,
            "Port": it.address.port,
            "Status": it.status,
            "Tags": dict(it.tags),
        }
        for it in members
    ]


def _knock(member: Member) -> tuple[str, str]:
    """The name of a member, and what its gossip port does. A paused process accepts connections, but is silent."""
    try:
        with socket.create_connection((member["Addr"], member["Port"]), PORT_TIMEOUT) as connection:
            with suppress(ConnectionError):
                connection.sendall(b"GET / HTTP/1.0\r\n\r\n")  # every gossip port refuses this
                connection.recv(1)
            return member["Name"], ANSWERS
    except ConnectionRefusedError:
        return member["Name"], "refuses connections"
    except OSError:
        return member["Name"], NO_ANSWER

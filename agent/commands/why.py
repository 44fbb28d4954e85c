"""`moot why`: diagnose a pool's problems and suggest commands to fix them."""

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
    print_wrapped,
)
from moot.agent.why import PORT_ANSWERS, Facts, Problem, abridge, find_problems
from moot.gossip.errors import GossipError
from moot.gossip.text import count, printable
from moot.http.client import ApiClient, ApiError, EventFollower, Unreachable
from moot.http.situations import explain, situations

SINCE: Final = "5m"
"""How far back to look for events."""
PING: Final = "_serf_ping"
"""A query that every agent acknowledges, including real serf agents."""
PING_TIMEOUT: Final = 2.0
PORT_TIMEOUT: Final = 1.0
PORTS_MAX: Final = 64
"""Maximum number of failed or left members whose ports are probed."""
NO_ANSWER: Final = "does not answer"


class AgentUnavailable(click.ClickException):
    exit_code = 2


@click.command("why")
@click.argument("member", required=False, shell_complete=complete_member)
@address_option
@json_option
def why(member: str | None, address: str | None, as_json: bool) -> int:
    """Diagnose problems with the pool or one member, and suggest commands to fix them.

    --address can also point to a Nomad agent or to a serf agent's RPC port. The exit code is 1 if a problem is found,
    and 2 if the agent cannot be queried.
    """
    try:
        with connected(address) as client:
            facts, unchecked = _gather(client, address or "")
            name = full_name(facts.observer, facts.members.values(), member) if member else ""
    except (click.ClickException, GossipError) as error:
        raise AgentUnavailable(str(error)) from None
    problems = [
        problem for problem in find_problems(facts) if not name or name in (*problem.members, *problem.others)
    ]
    if as_json:
        listing = [
            {
                "situation": problem.situation,
                "members": problem.members,
                "text": explain(problem.situation),
                "evidence": problem.evidence,
                "command": problem.command(facts),
            }
            for problem in problems
        ]
        print_json({"observer": facts.observer, "findings": listing, "unchecked": unchecked})
    else:
        summary = count(len(problems), "problem") if problems else "no problem"
        subject = f" with {name}" if name else ""
        echo(f"{facts.observer} sees {count(len(facts.members), 'member')} and {summary}{subject}")
        _print(facts, problems, unchecked)
    return int(bool(problems))


def _print(facts: Facts, problems: Sequence[Problem], unchecked: Sequence[str]) -> None:
    for problem in problems:
        situation = situations()[problem.situation]
        click.echo(f"\n{click.style(printable(abridge(problem.members)), bold=True)}: {situation['is']}")
        print_wrapped("  ", situation["why"])
        print_wrapped("  Evidence: ", printable(problem.evidence))
        if command := problem.command(facts):
            echo(f"  Run: {command}")
    if unchecked:
        click.echo("\nNot checked:")
    for line in unchecked:
        print_wrapped("  ", printable(line))


def _gather(client: ApiClient, address: str) -> tuple[Facts, list[str]]:
    """Ask an agent about its pool. Also returns a line for each check that could not be run."""
    details: dict[str, Any]
    try:
        agent, members = members_of(client)
    except Unreachable as error:
        details = {"product": "serf", "address": client.url.rpartition("/")[2]}
        observer, members = _ask_serf(details["address"], error)
    else:
        observer = full_name(agent["name"], members, agent["name"])
        try:
            details = {"address": address, **_ask_moot(client, members)}
        except ApiError as error:
            if error.status not in (404, 501):  # 404 comes from a Nomad agent, 501 from a client-only agent
                raise
            details = {"product": "nomad", "address": client.url} if error.status == 404 else {}
    gone = [member for member in members if member["Status"] in ("failed", "left")]
    with ThreadPoolExecutor(PORTS_MAX) as pool:
        ports = dict(pool.map(_probe_port, gone[:PORTS_MAX]))
    unchecked = [] if "events" in details else ["events, lost packets and keys, which only moot agents report"]
    if silent := [member["Name"] for member in gone if ports.get(member["Name"], NO_ANSWER) == NO_ANSWER]:
        unchecked.append(f"whether these agents are running, because their ports did not answer: {abridge(silent)}")
    by_name = {member["Name"]: member for member in members}
    return Facts(observer=observer, members=by_name, ports=ports, **details), unchecked


def _ask_moot(client: ApiClient, members: Sequence[Member]) -> dict[str, Any]:
    """The facts that only a moot agent reports."""
    rows = client.view()["members"]
    missing = {member["Name"] for member in members if member["Status"] == "alive"}
    for _ in range(2):  # tolerate one lost packet
        if missing:
            with closing(client.query(PING, timeout=PING_TIMEOUT)) as replies:
                missing -= {reply["from"] for reply in replies if reply["type"] == "ack"}
    return {
        "view": {row["name"]: row for row in rows},
        "unanswered": sorted(missing),
        "events": list(EventFollower(client, [("since", SINCE), ("follow", "false")])),
        "join_errors": client.agent()["join_errors"],
    }


def _ask_serf(address: str, error: Unreachable) -> tuple[str, list[Member]]:
    """Fetch a serf agent's name and members. Raises `error` if no serf agent is at the address."""
    from moot.agent.serf_rpc.client import RpcClient, RpcError

    try:
        with RpcClient(address, os.environ.get("SERF_RPC_AUTH", ""), timeout=5.0) as serf:
            name, members = serf.stats()["agent"]["name"], serf.members()
    except RpcError as refusal:
        raise click.ClickException(f"{address}: {refusal}; set SERF_RPC_AUTH to the agent's RPC key") from None
    except (OSError, GossipError, ValueError):
        raise click.ClickException(f"{error} For a serf agent, give its RPC port, 7373 by default.") from None
    return name, [
        {
            "Name": member.name,
            "Addr": member.address.host,
            "Port": member.address.port,
            "Status": member.status,
            "Tags": dict(member.tags),
        }
        for member in members
    ]


def _probe_port(member: Member) -> tuple[str, str]:
    """Return a member's name and its gossip port's state. A paused process accepts connections but never answers."""
    try:
        with socket.create_connection((member["Addr"], member["Port"]), PORT_TIMEOUT) as connection:
            with suppress(ConnectionError):
                connection.sendall(b"GET / HTTP/1.0\r\n\r\n")  # any running agent rejects this at once
                connection.recv(1)
            return member["Name"], PORT_ANSWERS
    except ConnectionRefusedError:
        return member["Name"], "refuses connections"
    except OSError:
        return member["Name"], NO_ANSWER

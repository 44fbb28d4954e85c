"""Sends commands to running agents, and measures their HTTP response times."""

from base64 import b64encode
from collections.abc import Iterable, Mapping
from contextlib import suppress
from math import inf
from typing import Final, cast

import trio

from moot.agent.serf_rpc.client import RpcClient
from moot.gossip.errors import CommandError, GossipError
from moot.gossip.pack import i64
from moot.http.client.api import ApiClient, ApiError
from moot.http.schema import KeyOperation, QueryResponse
from moot.lab.cluster.model import ClusterAgent
from moot.lab.cluster.records import Records
from moot.lab.model.history import UNANSWERED, Sample
from moot.lab.model.operations import Operation, key_of

TIMEOUT: Final = 120.0
HTTP_INTERVAL: Final = 1.0
HTTP_TIMEOUT: Final = 10.0
HTTP_GRACE_PERIOD: Final = 15.0
"""How long a new agent has to start responding, in seconds. Until then, unanswered requests are not recorded."""


def run_command(agent: ClusterAgent, operation: Operation, token: str) -> str:
    """Run an operation on an agent, and block until it returns a result.

    The operation's MEMBER must already be resolved to a member name, and its TARGETS to addresses. If the operation
    fails, this raises CommandError with the agent's message.
    """
    try:
        return _over_rpc(agent, operation, token) if agent.kind == "serf" else _over_http(agent, operation, token)
    except (ApiError, GossipError, OSError) as error:
        raise CommandError(str(error)) from error


def _over_http(agent: ClusterAgent, operation: Operation, token: str) -> str:
    api, parts = ApiClient(agent.url, token=token, timeout=TIMEOUT), operation.parts
    match operation.verb:
        case "leave":
            api.leave(timeout=TIMEOUT)
        case "join":
            results = api.join_each(parts["TARGETS"].split(",")).results
            errors = [result.error for result in results if result.error]
            return _joined(len(results) - len(errors), len(results), errors[0] if errors else "")
        case "force-leave" | "prune":
            api.force_leave(parts["MEMBER"], prune=operation.verb == "prune")
        case "event":
            api.event(parts["NAME"], parts["PAYLOAD"].encode())
        case "query":
            return f"{sum(isinstance(reply, QueryResponse) for reply in api.query(parts['NAME']))} responses"
        case "key" if parts["KEY"] == "list":
            _check_missing(member.name for member in api.keys().members if member.state in ("silent", "refused"))
        case "key":
            change, word = parts["KEY"].split()
            done = api.change_keys(cast(KeyOperation, change), b64encode(key_of(word)).decode(), force=True)
            _check_missing([*done.failed, *done.silent])
    return ""


def _over_rpc(agent: ClusterAgent, operation: Operation, token: str) -> str:
    parts = operation.parts
    with RpcClient(agent.rpc, token, timeout=TIMEOUT) as client:
        match operation.verb:
            case "leave":
                client.call("leave")
            case "join":
                addresses = parts["TARGETS"].split(",")
                return _joined(i64(client.call("join", Existing=addresses, Replay=False), b"Num"), len(addresses), "")
            case "force-leave" | "prune":
                client.call("force-leave", Node=parts["MEMBER"], Prune=operation.verb == "prune")
            case "event":
                client.call("event", Name=parts["NAME"], Payload=parts["PAYLOAD"].encode(), Coalesce=False)
            case "query":
                return f"{sum(reply.kind == 'response' for reply in client.query(parts['NAME']))} responses"
            case "key" if parts["KEY"] == "list":
                client.call("list-keys")
            case "key":
                change, word = parts["KEY"].split()
                client.call(f"{change}-key", Key=b64encode(key_of(word)).decode())
    return ""


def _joined(count: int, asked: int, error: str) -> str:
    if not count:
        raise CommandError(error or "could not join any member")
    return f"joined {count} of {asked}"


def _check_missing(names: Iterable[str]) -> None:
    """Raises CommandError if some members have not confirmed a key operation."""
    if missing := ", ".join(names):
        raise CommandError(f"not confirmed by {missing}")


async def measure_http(agents: Mapping[str, ClusterAgent], records: Records, token: str) -> None:
    """Poll each running agent once a second, and record its response time."""
    starting: dict[int, float] = {}
    """The time of the first request to each pid, or minus infinity once the process has responded."""
    async with trio.open_nursery() as nursery:
        while True:
            await trio.sleep(HTTP_INTERVAL)
            for agent in agents.values():
                if agent.kind != "serf" and agent.state == "running":
                    nursery.start_soon(_measure, agent, records, token, starting)


async def _measure(agent: ClusterAgent, records: Records, token: str, starting: dict[int, float]) -> None:
    began, pid, seconds = records.now(), agent.pid, UNANSWERED
    starting.setdefault(pid, began)
    with suppress(OSError, trio.BrokenResourceError), trio.move_on_after(HTTP_TIMEOUT):
        async with await trio.open_tcp_stream(agent.host, agent.http_port) as stream:
            headers = f"Host: {agent.host}\r\nX-Nomad-Token: {token}\r\nConnection: close\r\n"
            await stream.send_all(f"GET /v1/agent/members HTTP/1.1\r\n{headers}\r\n".encode())
            if await stream.receive_some():
                seconds = records.now() - began
                starting[pid] = -inf
    is_starting = records.now() - starting[pid] < HTTP_GRACE_PERIOD
    if agent.state == "running" and agent.pid == pid and not is_starting:
        records.add(Sample(began, agent.name, http=seconds))

"""Clients of Serf's RPC, moot's own and the package `serfclient`, with moot agents and real serf agents."""

import importlib
import importlib.metadata
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from types import ModuleType
from typing import Any

import pytest

from moot.agent.serf_rpc.client import RpcClient, RpcClosed, RpcError
from tests.interop.pools import SerfAgent, SerfPool
from tests.support.processes import SERF_RPC_PORT, until

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.peer]


def converse(address: str) -> list[Any]:
    """The responses of an agent that is alone in its pool to every command but `leave`."""
    responses: list[Any] = []

    def ask(command: str, **arguments: object) -> None:
        try:
            responses.append(client.call(command, **arguments))
        except (RpcError, RpcClosed) as error:
            responses.append((command, str(error)))

    with RpcClient(address) as client:
        (member,) = client.members()
        responses.append((member.name, member.status, member.tags))
        responses.append({title: sorted(section) for title, section in client.stats().items() if title != "runtime"})
        ask("join", Existing=["127.0.0.1:1"], Replay=False)
        ask("join", Existing=[], Replay=False)
        ask("get-coordinate", Node=member.name)
        ask("get-coordinate", Node="nobody")
        ask("members-filtered", Tags={"role": "e"}, Name="", Status="")
        ask("list-keys")
        ask("install-key", Key="!!!")
        ask("use-key", Key="AA==")
        ask("event", Name="e", Payload=bytes(600), Coalesce=False)
        ask("query", Name="q", Payload=bytes(1100))
        ask("query", Name="_serf_x", Payload=None)
        ask("tags", Tags={"t": "x" * 600}, DeleteTags=None)
        ask("respond", ID=99, Payload=b"")
        ask("force-leave", Node="nobody", Prune=False)
        ask("stop", Stop=77)
        ask("stream", Type="bogus")
        ask("monitor", LogLevel="loud")
        events = client.events("user,query:load,member-update")
        ask("event", Name="deploy", Payload=b"\0\xff", Coalesce=False)
        event = next(events)
        responses.append((event.kind, event.name, event.payload))
        replies = client.query("load", b"now", ack=True, timeout=4.0)
        query = next(events)
        responses.append((query.kind, query.id, query.name, query.payload))
        ask("respond", ID=query.id, Payload=b"0.5")
        ask("respond", ID=query.id, Payload=b"0.6")
        responses.append(sorted((reply.kind, reply.sender, reply.payload) for reply in replies))
        ask("tags", Tags={"new": "tag"}, DeleteTags=["role", "zz"])
        update = next(event for event in events if event.members)
        responses.append((update.kind, [(member.name, member.tags) for member in update.members]))
        lines = client.stream("monitor", LogLevel="debug")
        responses.append(next(lines).keys())
        ask("monitor", LogLevel="info")
        ask("members-filtered", Tags=None, Name="[", Status="")
    return responses


def test_serf_and_moot_give_the_same_responses(serf_binary: str) -> None:
    responses = []
    for kind in ("moot", "serf"):
        with SerfPool() as pool:
            marker = pool.folder / "joined"
            handler = f"-event-handler=member-join=touch {marker}"
            agent = pool.start(kind, "a1", "-tag=role=web", "-tag=idx=1", handler)
            until(marker.exists, "its own join is delivered")  # it would hide a change of tags
            responses.append(converse(agent.rpc))
    assert responses[0] == responses[1]


@pytest.fixture
def connect(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Any]]:
    """Connects serfclient to an agent.

    serfclient reads its version from pkg_resources, which Python 3.12 lacks, so the fixture provides a substitute.
    """
    stand_in = ModuleType("pkg_resources")
    stand_in.get_distribution = importlib.metadata.distribution  # type: ignore[attr-defined]  # a new module
    monkeypatch.setitem(sys.modules, "pkg_resources", stand_in)
    client = importlib.import_module("serfclient.client").SerfClient

    with ExitStack() as stack:

        def to(agent: SerfAgent, **options: object) -> Any:  # noqa: ANN401 - serfclient has no types
            connection = client(agent.host, SERF_RPC_PORT, timeout=20, **options)
            return stack.enter_context(closing(connection))

        yield to


def test_serfclient_works(pool: SerfPool, connect: Callable[..., Any], monkeypatch: pytest.MonkeyPatch) -> None:
    first, second = (pool.start("moot", name, "-tag=role=web", f"-tag=idx={name[1]}") for name in ("a1", "b2"))
    client = connect(first)
    assert client.join(second.address).body == {"Num": 1}
    assert client.join("127.0.0.1:1").head["Error"].startswith("1 error occurred:")
    pool.wait_for_view(pool.all_alive)
    for filters, names in (
        ({}, ["a1", "b2"]),
        ({"name": "a.*"}, ["a1"]),
        ({"status": "failed"}, []),
        ({"tags": {"role": "web", "idx": "[2-9]"}}, ["b2"]),
    ):
        members = client.members(**filters).body["Members"]
        assert sorted(member["Name"] for member in members) == names
    assert (members[0]["Port"], members[0]["Tags"]) == (7946, {"role": "web", "idx": "2"})
    assert client.stats().body["agent"] == {"name": "a1"}
    assert client.force_leave("nobody").head["Error"] == ""
    assert "exceeds configured limit" in client.event("deploy", "x" * 600).head["Error"]
    stream = connect(second).stream("user")
    for payload in ("1", "2"):
        assert client.event("deploy", payload, coalesce=False).head["Error"] == ""
        found = next(stream.body).body
        assert (found["Name"], found["Payload"]) == ("deploy", payload.encode())

    monkeypatch.setenv("MOOT_IPC_AUTH", "sekret")
    guarded = pool.start("moot", "c3")
    assert len(connect(guarded, rpc_auth="sekret").members().body["Members"]) == 1
    assert connect(guarded).event("e").head["Error"] == "Authentication required"
    assert guarded.serf("members", "-rpc-auth=wrong").stdout == (
        "Error connecting to Serf agent: Invalid authentication token\n"
    )

"""The event stream and the log stream: formats, filters, resuming, gaps, and clients that are too slow."""

import json
import socket
from base64 import b64decode
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from moot.agent.pool_member import EventRecorder
from moot.gossip.config import WireConfig
from moot.gossip.messages.serf import QueryParams
from moot.gossip.messages.swim import Alive
from moot.gossip.net.node import Node
from moot.gossip.wire.packet import PacketCodec
from moot.http.event_ring import EventRing
from moot.http.handlers import event_stream
from moot.http.handlers.event_stream import LOG_FRAME, LogTail, pieces
from moot.http.handlers.view import ViewApi
from moot.http.messages import Request
from moot.http.schema import EventDetails, EventKind
from moot.http.server import Limits
from tests.http.fakes import NODE_ID, OLD, RUN, FakeApiAgent, identity, member_event, three_servers
from tests.http.servers import RunningServer, serving_api
from tests.support.pool import PATIENCE, open_pool, settings_of, until

EVENTS = "/v1/moot/events"
MONITOR = "/v1/agent/monitor"


def events_of(body: bytes) -> list[dict[str, Any]]:
    """The events of a body, without the last one if it is not complete."""
    found = []
    for block in body.decode().split("\n\n")[:-1]:
        fields = dict(line.partition(": ")[::2] for line in block.splitlines())
        if "data" in fields:
            found.append(json.loads(fields["data"]))
            assert fields["id"] == found[-1]["id"]
    return found


async def past(live: RunningServer, query: str, last: str = "") -> list[str]:
    """The kind and number of each past event."""
    headers = [("Last-Event-ID", last)] if last else []
    response = await live.request("GET", f"{EVENTS}?follow=false&{query}", headers)
    assert response.status == 200, response.text
    return [f"{event['kind']} {event['id'].partition('.')[2]}" for event in events_of(response.body)]


def test_an_event_has_only_the_facts_that_are_known() -> None:
    ring = EventRing("aa")
    ring.add(member_event("suspected", "b\udcff", accuser="", flaps=0))
    (event,) = ring.after(0, 10)
    data = json.loads(event.data)
    assert data.pop("time").endswith("Z")
    member = {"name": "b\ufffd", "address": "127.0.0.3:4648", "status": "alive", "incarnation": 1}
    assert data == {"id": "aa.1", "kind": "suspected", "member": member}


def test_the_ring_is_limited_in_events_and_bytes() -> None:
    ring = EventRing("aa", events_max=10, bytes_max=2000)
    for _ in range(25):
        ring.add(member_event("joined", "a"))
    assert (ring.first, ring.last) == (16, 25)
    assert [event.number for event in ring.after(0, 3)] == [16, 17, 18]
    ring.add(EventDetails(kind=EventKind.USER_EVENT, payload="x" * 2000))
    assert (ring.first, ring.last, ring.size) == (27, 26, 0)


async def test_new_events_arrive_immediately() -> None:
    agent = three_servers()
    agent.add_event("joined")
    async with serving_api(agent) as live, live.open_request("GET", EVENTS) as stream:
        response = await stream.until(lambda response: response.body == f"retry: 2000\nid: {RUN}.1\n\n".encode())
        assert response.headers["content-type"] == "text/event-stream"
        agent.add_event("suspected", accuser="s1.global")
        await stream.until(lambda response: bool(events_of(response.body)))
        (event,) = events_of(response.body)
        assert (event["id"], event["kind"], event["accuser"]) == (f"{RUN}.2", "suspected", "s1.global")


async def test_a_client_resumes_after_the_last_event_it_has_seen(agent: FakeApiAgent, live: RunningServer) -> None:
    for kind in ("suspected", "failed", "joined"):
        agent.add_event(kind)
    for query, last, count in (
        *((f"after={RUN}.1", "", 2), ("", f"{RUN}.1", 2), (f"after={RUN}.0", f"{RUN}.1", 2)),
        *(("", f"{RUN}.3", 0), ("after=start", "", 3), ("since=1h", "", 3), ("since=0", "", 0)),
    ):
        wanted = ["suspected 1", "failed 2", "joined 3"][3 - count :]
        assert await past(live, query, last) == wanted, (query, last)


async def test_events_that_are_gone_are_reported_as_a_gap(agent: FakeApiAgent, live: RunningServer) -> None:
    agent.pool.events = EventRing(RUN, events_max=3)
    for _ in range(10):
        agent.add_event("joined")
    body = (await live.request("GET", f"{EVENTS}?follow=false&after={RUN}.2&kind=failed")).body
    (gap,) = events_of(body)
    assert (gap["kind"], gap["reason"], gap["lost"], gap["id"]) == ("gap", "overrun", 5, f"{RUN}.7")
    assert await past(live, "", gap["id"]) == ["joined 8", "joined 9", "joined 10"]
    for last in ("feed.3", f"{RUN}.99", f"{RUN}.", "nonsense", f"{RUN}.{'9' * 20}", "\xe9"):
        assert await past(live, "", last) == ["gap 7", "joined 8", "joined 9", "joined 10"]
    assert (
        events_of((await live.request("GET", f"{EVENTS}?follow=false&after=feed.3")).body)[0]["reason"] == "restart"
    )


async def test_filters_select_kinds_and_members(agent: FakeApiAgent, live: RunningServer) -> None:
    for kind in ("joined", "suspected", "failed"):
        for name in ("a", "b"):
            agent.add_event(kind, name)
    assert await past(live, "after=start&kind=failed") == ["failed 5", "failed 6"]
    assert await past(live, "after=start&kind=joined,failed&member=a") == ["joined 1", "failed 5"]


async def test_filtered_out_events_do_not_delay_heartbeats(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    ring, sent = EventRing(RUN), trio.testing.MemorySendStream()
    nursery.start_soon(event_stream.write_events, ring, 0, lambda event: False, True, sent.send_all)
    for _ in range(25):
        ring.add(member_event("joined", "a"))
        await trio.sleep(1)
    assert sent.get_data_nowait().count(b": still here") == 2


async def test_a_heartbeat_moves_the_client_past_events_it_did_not_ask_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_stream, "HEARTBEAT", 0.1)
    agent = three_servers()
    async with serving_api(agent) as live, live.open_request("GET", f"{EVENTS}?kind=failed") as stream:
        await stream.until(lambda response: response.body != b"")
        agent.add_event("joined")
        response = await stream.until(lambda response: f": still here\nid: {RUN}.1\n\n".encode() in response.body)
        assert events_of(response.body) == []


@pytest.mark.parametrize(
    ("query", "text"),
    [
        ("kind=jioned", "unknown event kind jioned; valid kinds are joined, suspected, "),
        ("after=zzz", "`after` must be an event id or `start`"),
        ("since=soon", "`since` must be a duration such as 5m"),
        ("since=5m&after=start", "give either `after` or `since`, not both"),
        ("follow=perhaps", "follow must be true or false"),
        ("&".join(f"member={number}" for number in range(300)), "more than 256 members"),
    ],
)
async def test_wrong_parameters_of_the_event_stream_are_rejected(live: RunningServer, query: str, text: str) -> None:
    response = await live.request("GET", f"{EVENTS}?{query}")
    assert (response.status, response.text[: len(text)]) == (400, text)


async def test_a_client_that_does_not_read_is_disconnected_and_delays_no_others(
    agent: FakeApiAgent, live: RunningServer
) -> None:
    async with live.open_request("GET", f"{EVENTS}?kind=failed") as fast:
        await fast.until(lambda response: response.body != b"")
        live.server.limits = Limits(write_timeout=0.5)  # for new connections
        async with live.open_request("GET", EVENTS) as slow:
            await slow.until(lambda response: response.body != b"")
            while len(live.server.streams) == 2:
                for _ in range(50):
                    agent.pool.events.add(EventDetails(kind=EventKind.USER_EVENT, payload="x" * 8000))
                await trio.sleep(0.01)
            agent.add_event("failed")
            await fast.until(lambda response: b'"failed"' in response.body)


# ---- the log


async def test_lines_of_the_log_come_in_frames_with_heartbeats_between_them(
    agent: FakeApiAgent, live: RunningServer
) -> None:
    async with live.open_request("GET", MONITOR) as stream:
        await until(lambda: bool(agent.followers))
        agent.log("info", "one")
        agent.log("debug", "not asked for")
        agent.log("error", "two \N{BULLET} \udcff")
        response = await stream.until(lambda response: b"Data" in response.body and response.body.endswith(b"{}"))
        assert response.headers["content-type"] == "application/json"
        frames = [json.loads(frame + "}") for frame in response.text.split("}")[:-1]]
        lines = b"".join(b64decode(frame["Data"]) for frame in frames if frame)
        assert lines == "one\ntwo \N{BULLET} ?\n".encode()


async def test_plain_lines_come_without_heartbeats(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_stream, "LOG_HEARTBEAT", 0.0)
    agent = three_servers()
    async with (
        serving_api(agent) as live,
        live.open_request("GET", f"{MONITOR}?plain=true&log_level=TRACE") as stream,
    ):
        await until(lambda: bool(agent.followers))
        agent.log("trace", "one")
        response = await stream.until(lambda response: response.body != b"")
        assert (response.headers["content-type"], response.body) == ("text/plain", b"one\n")


async def test_the_request_selects_level_and_form(agent: FakeApiAgent, live: RunningServer) -> None:
    for query, wanted in (
        ("", ("info", False)),
        ("log_level=%20wArn&log_json=1", ("warn", True)),
        (f"log_level=off&log_include_location=true&node_id={NODE_ID}", ("off", False)),
    ):
        async with live.open_request("GET", f"{MONITOR}?{query}"):
            await until(lambda: bool(agent.followers))
            assert [about for _, *about in agent.followers] == [list(wanted)]
        await until(lambda: not agent.followers)
    for query, status, text in (
        ("server_id=s2.global", 400, "unknown Nomad server s2.global"),
        ("node_id=x", 404, 'Unknown node "x"'),
        ("region=eu", 500, "No path to region"),
    ):
        refused = await live.request("GET", f"{MONITOR}?{query}")
        assert (refused.status, refused.text) == (status, text)


async def test_a_slow_reader_of_the_log_loses_lines_and_learns_how_many() -> None:
    agent = three_servers()
    lines = 6000
    async with serving_api(agent) as live, live.open_request("GET", f"{MONITOR}?plain=1") as slow:
        await until(lambda: bool(agent.followers))
        for number in range(lines):  # 6 MB, more than the socket buffers and the queue can hold
            agent.log("info", f"{number} {'x' * 1000}")
            if number % 100 == 0:
                await trio.sleep(0.01)

        def lost(body: bytes) -> int:
            return sum(int(line.rpartition(b"=")[2]) for line in body.splitlines() if b"too slow" in line)

        with trio.fail_after(PATIENCE):
            response = await slow.until(
                lambda response: (
                    response.body.endswith(b"\n") and response.body.count(b"x\n") + lost(response.body) == lines
                )
            )
    assert lost(response.body)


def test_queued_lines_are_limited_and_lost_ones_are_counted() -> None:
    tail = LogTail(is_json=True, buffer_max=10)
    for line in ("aaaa", "bbbb", "cccc", "d"):
        tail.add(line)
    first, second, lost = tail.take().splitlines()
    assert (first, second) == (b"aaaa", b"bbbb")
    entry = json.loads(lost)
    assert (entry["@level"], entry["@module"], entry["count"]) == ("warn", "http.monitor", 2)
    tail.add("ee")
    assert tail.take() == b"ee\n"


def test_frames_have_whole_lines_unless_one_is_longer_than_a_frame() -> None:
    short, long = b"a" * 400 + b"\n", b"b" * 1500 + b"\n"
    assert [len(piece) for piece in pieces(short * 5, LOG_FRAME)] == [802, 802, 401]
    assert [len(piece) for piece in pieces(long + short, LOG_FRAME)] == [1024, 878]


# ---- with real nodes


class Observer:
    """An agent with a real node."""

    def __init__(self, name: str) -> None:
        self.node = Node(settings_of(name))
        self.ring = EventRing("aa")
        agent = FakeApiAgent(identity(name, pool="serf"))
        agent.node = self.node
        agent.pool.changes = EventRecorder(self.node, self.ring).changes
        self._api = ViewApi(agent)

    def events(self, *kinds: str) -> list[dict[str, Any]]:
        """The events of these kinds so far."""
        events = [json.loads(event.data) for event in self.ring.after(0, 10_000)]
        return [event for event in events if event["kind"] in kinds]

    def has(self, kind: str, name: str) -> bool:
        return any(event["member"]["name"] == name for event in self.events(kind))

    async def view(self, name: str) -> dict[str, Any]:
        """A member's row in the agent's view."""
        members = json.loads((await self._api.view(Request("GET", "/v1/moot/view"))).body)["members"]
        return next(dict(member) for member in members if member["name"] == name)


@pytest.mark.slow
async def test_a_members_life_is_reported_from_its_join_until_it_is_forgotten() -> None:
    async with open_pool() as pool:
        observer = Observer("a")
        first = observer.node
        await pool.adopt(first)
        await pool.start(settings_of("b", tags={"role": "db"}))
        await pool.start(settings_of("c"))
        await pool.join_all()
        await until(pool.converged)
        (joined,) = [event for event in observer.events("joined") if event["member"]["name"] == "b"]
        assert joined["member"]["tags"] == {"role": "db"}
        assert joined["member"]["address"] == str(pool["b"].address)

        await pool["b"].set_tags({"role": "web"})
        await until(lambda: observer.has("updated", "b"))
        assert observer.events("updated")[0]["member"]["tags"] == {"role": "web"}
        await pool["b"].set_tags({})
        await until(lambda: len(observer.events("updated")) == 2)
        assert observer.events("updated")[1]["member"]["tags"] == {}
        pool["b"].user_event("deploy", b"v7")
        with pool["b"].query(QueryParams("load", timeout=0.5)):
            await until(lambda: len(observer.events("user-event", "query")) == 2)
        by_kind = {event["kind"]: event for event in observer.events("user-event", "query")}
        assert (by_kind["user-event"]["text"], by_kind["query"]["sender"]) == ("v7", "b")

        await until(lambda: first.inspect("b").packet_contact is not None)
        assert (await observer.view("b"))["udp"]["state"] == "answers"
        async with open_pool(settings_of("b")) as other:
            namesake = other["b"].serf.swim.me
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as stranger:
                packet = PacketCodec(WireConfig(), None).encode([Alive(namesake)], False)
                stranger.sendto(packet, (first.address.host, first.address.port))
            await until(lambda: observer.has("conflict", "b"))
        conflict = observer.events("conflict")[0]
        assert (conflict["member"]["address"], conflict["other"]) == (str(pool["b"].address), str(namesake.address))

        pool.kill("b")
        await until(lambda: observer.has("failed", "b"))
        failed = observer.events("failed")[0]
        assert failed["accuser"] in ("a", "c")
        if failed["accuser"] == "a":  # otherwise a may not have probed b since the crash
            assert (await observer.view("b"))["udp"]["state"] == "silent"
        change = (await observer.view("b"))["change"]
        assert (change["kind"], change["accuser"]) == ("failed", failed["accuser"])
        suspicions = [event for event in observer.events("suspected") if event["member"]["name"] == "b"]
        assert all(event["accuser"] in ("a", "c") for event in suspicions)

        await pool.start(settings_of("b"))
        await pool["b"].join([str(first.address)])
        await until(lambda: observer.has("flapped", "b"))
        assert observer.events("flapped")[0]["flaps"] == (await observer.view("b"))["flaps"] == 1

        pool.kill("b")
        await until(lambda: len(observer.events("failed")) == 2)
        await first.force_leave("b")
        assert observer.events("left")[0]["member"]["status"] == "left"
        await until(lambda: pool.view("c").get("b") == "left")
        await first.force_leave("b", prune=True)
        await until(lambda: observer.has("pruned", "b"))
        assert observer.events("reaped") == []
        await until(lambda: "b" not in pool.view("c"))


@pytest.mark.parametrize(
    ("settings", "mismatch"), [({"wire": WireConfig(label=b"other")}, "label"), ({"keys": [OLD]}, "key")]
)
async def test_a_refused_stranger_is_reported_with_the_setting_that_differs(
    settings: dict[str, Any], mismatch: str
) -> None:
    async with open_pool(settings_of("b", **settings)) as pool:
        observer = Observer("a")
        await pool.adopt(observer.node)
        await pool["b"].join([str(observer.node.address)])
        await until(lambda: bool(observer.events("refused")))
    assert {event["mismatch"] for event in observer.events("refused")} == {mismatch}

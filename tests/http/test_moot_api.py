"""moot's own endpoints: what they refuse, the replies to a query, and why a force-leave changed nothing."""

import json
from functools import partial
from typing import Any
from unittest.mock import ANY, patch

import pytest
import trio
from trio.testing import MockClock

from moot.gossip.address import Address
from moot.gossip.config import SerfConfig
from moot.gossip.errors import CommandError, MessageTooLarge, TooManyEvents
from moot.gossip.messages.serf import Coordinate, Query, QueryParams
from moot.gossip.messages.swim import Suspect
from moot.gossip.net.event_feed import Answers, Reply
from moot.gossip.serf.events import QueryAcked, QueryAnswered, QueryDone
from moot.gossip.serf.members import MemberStatus
from moot.gossip.swim.events import Ticket
from moot.http.handlers.moot_api import MootApi
from moot.http.regions import Regions
from moot.http.situations import Situation, explain
from tests.http.fakes import NEW, OLD, FakeApiAgent, identity, text_of, three_servers
from tests.http.servers import HttpResponse, RunningServer, serving_api
from tests.support.pool import PATIENCE, open_pool, settings_of, until


async def put(live: RunningServer, path: str, body: object) -> tuple[int, Any]:
    """PUT a JSON object. Returns the status and the body, which is decoded if it is JSON."""
    response = await live.request("PUT", f"/v1/moot/{path}", body=json.dumps(body).encode())
    return response.status, response.json() if response.headers.get(
        "content-type"
    ) == "application/json" else response.text


async def test_a_wrong_body_is_rejected_with_the_keys_it_should_have(live: RunningServer) -> None:
    for path in ("event", "query", "keys/install", "keys/use", "keys/remove", "tags"):
        for body in (b"", b"[]", b"{", b'{"name": 1, "key": 1, "set": 1}', b"\xff", b'{"%b": 1}' % (b"k" * 9999)):
            response = await live.request("PUT", f"/v1/moot/{path}", body=body)
            assert response.status == 400
            assert response.text.startswith("the body must be a JSON object with ")
            assert len(response.text) < 400


async def test_events_have_payloads_as_base64_or_text(agent: FakeApiAgent, live: RunningServer) -> None:
    sent = await put(live, "event", {"name": "deploy", "payload": "AP8="})
    assert sent == (200, {"coalesce": False, "name": "deploy", "size": 2})
    await put(live, "event", {"name": "deploy", "text": "grün", "coalesce": True})
    assert agent.fake.calls == [
        ("user_event", "deploy", b"\x00\xff", False),
        ("user_event", "deploy", "grün".encode(), True),
    ]


@pytest.mark.parametrize(
    ("body", "text"),
    [
        ({"name": ""}, "the body must be a JSON object with name, payload"),
        ({"name": "x", "payload": "?"}, "payload must be base64"),
        ({"name": "x", "payload": "AA==", "text": "x"}, "give either payload (base64) or text, not both"),
        ({"name": "x"}, "it exceeds 512 bytes; send less, for example a link to the data"),
        ({"name": "x", "tags": {"role": "("}}, "tags: invalid regular expression"),
        ({"name": "x", "tags": {str(n): "x" for n in range(65)}}, "a query can have at most 64 filters"),
    ],
)
async def test_wrong_events_and_queries_are_rejected(
    agent: FakeApiAgent, live: RunningServer, body: dict[str, object], text: str
) -> None:
    agent.fake.refusal = MessageTooLarge("it exceeds 512 bytes")
    for path in ("event", "query") if "tags" not in body else ("query",):
        status, error = await put(live, path, body)
        assert (status, error[: len(text)]) == (400, text)


async def test_an_event_that_must_wait_gets_status_429(agent: FakeApiAgent, live: RunningServer) -> None:
    agent.fake.refusal = TooManyEvents("try again")
    response = await live.request("PUT", "/v1/moot/event", body=b'{"name": "deploy"}')
    assert (response.status, response.headers["retry-after"], response.text) == (429, "1", "try again")


REPLIES: list[tuple[Reply | QueryDone, dict[str, object]]] = [
    (QueryAcked(Ticket(1), "s2.global"), {"type": "ack", "from": "s2.global"}),
    (
        QueryAnswered(Ticket(1), "s2.global", b"0.5"),
        {"type": "response", "from": "s2.global", "payload": "MC41", "text": "0.5"},
    ),
    (QueryAnswered(Ticket(1), "caf\udce9", b"\xff"), {"type": "response", "from": "caf\ufffd", "payload": "/w=="}),
    (QueryDone(Ticket(1)), {"type": "done", "acks": 1, "responses": 2}),
]


async def test_replies_to_a_query_arrive_one_by_one() -> None:
    agent, send = agent_with_query()
    about = {"nodes": ["s2.global"], "tags": {"role": "web"}, "relay_factor": 2, "timeout": 1.5}
    body = json.dumps({"name": "load", "text": "?", **about}).encode()
    wanted: list[object] = [{"type": "asked", "id": 4711, "ltime": 7, "timeout": 1.5}]
    async with serving_api(agent) as live, live.open_request("POST", "/v1/moot/query", body=body) as reader:
        for reply, line in REPLIES:
            response = await reader.until(partial(has_lines, len(wanted)))
            assert [json.loads(line) for line in response.body.splitlines()] == wanted
            send.send_nowait(reply)
            wanted.append(line)
        assert [json.loads(line) for line in (await reader.response()).body.splitlines()] == wanted
    params = QueryParams("load", b"?", ["s2.global"], {"role": "web"}, True, 2, 1.5)
    assert agent.fake.calls == [("query", params), ("end of query",)]


@pytest.mark.parametrize("ends", ["agent", "connection"])
async def test_a_query_ends_with_the_agent_or_the_connection(ends: str) -> None:
    agent, send = agent_with_query()
    async with serving_api(agent) as live:
        async with live.open_request("PUT", "/v1/moot/query", body=b'{"name": "x"}') as reader:
            await reader.until(partial(has_lines, 1))
            if ends == "agent":
                send.close()
                await live.server.stop()  # as in an agent, before the stream's task has run again
                last = (await reader.response()).body.splitlines()[-1]
                assert json.loads(last)["error"] == "the agent stopped before the query finished"
        await until(lambda: agent.fake.calls[-1] == ("end of query",))


def agent_with_query() -> tuple[FakeApiAgent, trio.MemorySendChannel[Reply | QueryDone]]:
    """An agent, and the channel for the replies to its next query."""
    agent = three_servers()
    send, receive = trio.open_memory_channel[Reply | QueryDone](10)
    query = Query(7, 4711, Address.parse("127.0.0.2", 1), "s1", (), 1, 0, 1_500_000_000, "load")
    agent.fake.answers = Answers(query, receive)
    return agent, send


def has_lines(count: int, response: HttpResponse) -> bool:
    return response.body.count(b"\n") == count


@pytest.mark.parametrize(
    ("query", "status", "text"),
    [
        ("", 400, "missing parameter `from`"),
        ("from=s3.global", 404, "no coordinate for s3.global is known yet"),
        ("from=zzz", 404, "no member is called zzz"),
    ],
)
async def test_a_round_trip_needs_two_known_members(live: RunningServer, query: str, status: int, text: str) -> None:
    response = await live.request("GET", f"/v1/moot/rtt?{query}")
    assert (response.status, response.text[: len(text)]) == (status, text)


async def test_a_round_trip_is_the_distance_between_two_coordinates(
    agent: FakeApiAgent, live: RunningServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    near, far = (Coordinate((x, *[0.0] * 7), 0.5, 0.0, 0.0) for x in (0.0, 0.02))
    monkeypatch.setattr(agent.fake, "coordinate", {"s1.global": near, "s2.global": far}.get)
    assert (await live.request("GET", "/v1/moot/rtt?from=s2.global")).json()["seconds"] == pytest.approx(0.02)


@pytest.mark.parametrize(("prune", "after"), [(False, "left"), (True, "gone")])
async def test_a_force_leave_waits_until_the_member_has_left_or_is_gone(
    agent: FakeApiAgent, live: RunningServer, prune: bool, after: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("moot.http.handlers.moot_api.REFUTE_TIME", PATIENCE)
    agent.fake.settings.serf = SerfConfig(broadcast_timeout=PATIENCE)
    agent.fake.on_force_leave = MemberStatus.LEAVING
    async with live.open_request("PUT", f"/v1/moot/force-leave?name=s3.global&prune={prune}") as reader:
        await until(lambda: bool(agent.fake.calls))
        agent.fake.set_status("s3.global", MemberStatus.LEFT)
        if prune:
            agent.fake.table.pop()
        (result,) = (await reader.response()).json()["results"]
    assert result == {"name": "s3.global", "before": "alive", "after": after, "done": True, "note": ""}
    assert agent.fake.calls == [("force_leave", "s3.global", prune)]


@pytest.mark.parametrize(
    ("settings", "status", "seconds"),
    [
        (SerfConfig(), MemberStatus.LEAVING, 7.0),
        (SerfConfig(), MemberStatus.LEFT, 7.0),
        (SerfConfig(broadcast_timeout=20.0, leave_propagate_delay=3.0), MemberStatus.LEAVING, 24.0),
        (SerfConfig(), MemberStatus.ALIVE, 4.5),
    ],
)
async def test_a_prune_outwaits_the_agents_delay_unless_the_member_refutes(
    agent: FakeApiAgent, settings: SerfConfig, status: MemberStatus, seconds: float, autojump_clock: MockClock
) -> None:
    """The delay runs while the request is gossiped. If their times added up, `ApiClient` would time out first."""

    async def gossip_slowly(name: str, *, prune: bool) -> None:
        await trio.sleep(4.5)
        agent.fake.set_status(name, status)

    agent.fake.settings.serf = settings
    began = trio.current_time()
    with patch.object(agent.fake, "force_leave", gossip_slowly):
        result = await MootApi(agent, Regions(agent))._force_leave("s3.global", True, "test")
    assert (result.after, result.done) == (status.value, False)
    assert trio.current_time() - began == pytest.approx(seconds, abs=0.1)


@pytest.mark.parametrize(
    ("name", "before", "after", "done", "note"),
    [
        ("s1.global", "alive", "alive", False, "that is the agent you asked"),
        ("zzz", "unknown", "unknown", False, "no member of that name is known here, so nothing was sent"),
        ("s3.global", "left", "left", True, "it has already left, so nothing was sent"),
        ("s3.global&prune=false", "left", "left", True, "it has already left"),
        ("s3.global&prune", "left", "left", False, "timed out; the force-leave may still have reached"),
    ],
)
async def test_a_force_leave_says_why_nothing_changed(
    name: str, before: str, after: str, done: bool, note: str
) -> None:
    agent = three_servers(MemberStatus.LEFT)
    agent.fake.refusal = CommandError("timed out")
    async with serving_api(agent) as live:
        (result,) = (await live.request("POST", f"/v1/moot/force-leave?name={name}")).json()["results"]
    assert (result["before"], result["after"], result["done"]) == (before, after, done)
    assert result["note"].startswith(note)


@pytest.mark.parametrize(
    ("status", "note"),
    [("alive", explain(Situation.FORCED)), ("failed", "it is still failed; check again in a moment")],
)
async def test_a_force_leave_without_effect_is_explained(status: str, note: str) -> None:
    async with serving_api(three_servers(MemberStatus(status))) as live:
        _, body = await put(live, "force-leave?name=s3.global", None)
    assert (body["observer"], body["results"][0]["note"]) == ("s1.global", note)


async def test_a_force_leave_reports_each_member_once_and_by_its_full_name() -> None:
    async with serving_api(three_servers(MemberStatus.LEFT)) as live:
        _, body = await put(live, "force-leave?name=s3&name=s3.global&name=s1", None)
    assert [(result["name"], result["done"]) for result in body["results"]] == [
        ("s3.global", True),
        ("s1.global", False),
    ]


async def test_a_leave_finishes_although_its_connection_is_closed(
    agent: FakeApiAgent, live: RunningServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def leave_during_a_reload(*, client: str) -> None:
        live.server.close_connections()
        await trio.lowlevel.checkpoint()
        agent.has_left = True

    monkeypatch.setattr(agent, "leave", leave_during_a_reload)
    async with await live.connect() as stream:
        await stream.send_all(b"PUT /v1/moot/leave HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await until(lambda: agent.has_left)


async def test_a_join_has_a_result_for_every_address(agent: FakeApiAgent, live: RunningServer) -> None:
    async with open_pool(settings_of("s1")) as pool:
        agent.use(pool["s1"])
        own = str(pool["s1"].address)
        _, body = await put(live, f"join?address={own}&address=/x&address=/y", None)
    assert (body["joined"], [result["status"] for result in body["results"]]) == (1, ["joined", "failed", "failed"])
    success = {"status": "joined", "error": "", "kind": None, "name_conflict": ""}
    assert body["results"][0] == {"address": own, "ip": "127.41.0.1", **success}


async def test_keys_are_shown_only_on_request_and_unsafe_changes_need_force(
    agent: FakeApiAgent, live: RunningServer
) -> None:
    for query in ("", "?show"):
        assert (text_of(OLD) in (await live.request("GET", f"/v1/moot/keys{query}")).text) is bool(query)
    assert (await put(live, "keys/install", {"key": "?"}))[0] == 400
    agent.fake.broken["s3.global"] = "disk full"
    await put(live, "keys/install", {"key": text_of(NEW)})
    status, body = await put(live, "keys/use", {"key": text_of(NEW)})
    assert (status, type(body)) == (409, dict)
    assert (await put(live, "keys/use", {"key": text_of(NEW), "force": True}))[0] == 200
    await put(live, "keys/remove", {"key": text_of(OLD), "force": True})
    assert [operation for operation in agent.fake.asked if operation != "list"] == ["install", "use", "remove"]


async def test_tags_view_and_round_trips_come_from_the_node(agent: FakeApiAgent, live: RunningServer) -> None:
    async with open_pool(settings_of("s1.global", tags={"a": "1", "b": "2"}), settings_of("s2")) as pool:
        agent.node = pool["s1.global"]
        agent.pool.set_tags = agent.node.set_tags
        await agent.node.join([str(pool["s2"].address)])
        tags = {"name": "s1.global", "tags": {"a": "1", "c": "3"}}
        assert await put(live, "tags", {"set": {"c": "3"}, "delete": ["b"]}) == (200, tags)
        assert (await live.request("GET", "/v1/moot/tags")).json() == tags
        trip = (await live.request("GET", "/v1/moot/rtt?from=s1.global")).json()
        assert trip == {"from": "s1.global", "to": "s1.global", "seconds": ANY}
        agent.node.serf.on_packet(trio.current_time(), pool["s2"].address, [Suspect(50, "s1.global", "s2")])
        response = await live.request("GET", "/v1/moot/view?pretty")
    view = response.json()
    assert (response.text[:15], response.text[-3:]) == ('{\n    "clocks":', "\n}\n")
    assert (view["name"], list(view["clocks"])) == ("s1.global", ["event", "member", "query"])
    assert [(row["name"], row["status"]) for row in view["members"]] == [("s1.global", "alive"), ("s2", "alive")]
    assert [row["rtt"]["estimated"] for row in view["members"]] == [None, ANY]
    assert view["members"][0]["incarnation"] > 50  # a refutation changes only Swim's record


async def test_the_page_names_the_agent() -> None:
    async with serving_api(FakeApiAgent(identity("<s1>"))) as live:
        assert "&lt;s1&gt;.global" in (await live.request("GET", "/ui/")).text

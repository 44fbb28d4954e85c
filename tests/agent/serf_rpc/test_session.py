"""Sessions with a fake agent, in cases that the recorded conversations lack."""

import pytest
import trio
import trio.testing

from moot.agent.serf_rpc.session import LINES_MAX, PENDING_MAX, decode_base64
from moot.gossip.errors import CommandError
from moot.gossip.join_failure import FailureKind, JoinFailure
from moot.gossip.messages.serf import QueryParams
from moot.gossip.net.targets import JoinOutcome
from moot.gossip.serf.events import QueryAnswered
from moot.gossip.swim.events import Ticket
from tests.support.rpc import ADDRESS, FakeAgent, query_event, request, serf_member, session, user_event


def head(seq: int, error: str = "") -> dict[str, object]:
    return {"Seq": seq, "Error": error}


async def test_errors_before_authentication_do_not_wait_for_the_arguments() -> None:
    for handshake, error in ((False, "Handshake required"), (True, "Authentication required")):
        agent = FakeAgent()
        agent.served.auth_key = "sekret"
        async with session(agent, handshake=handshake) as caller:
            with trio.fail_after(5):
                await caller.send(request("event", 7, Name="x")[:-2])
                assert await caller.next() == head(7, error)


async def test_arguments_of_a_wrong_type_end_the_session_without_a_response() -> None:
    async with session(agent := FakeAgent()) as caller:
        await caller.send(request("event", 4, Name=1))
        assert await caller.is_disconnected()
    assert agent.calls == []


async def test_requests_run_one_at_a_time_while_streams_continue() -> None:
    async with session(agent := FakeAgent()) as caller:
        agent.proceed = trio.Event()
        assert await caller.ask("monitor", 2, LogLevel="info") == head(2)
        await caller.send(request("join", 3, Existing=["a"]), request("event", 4, Name="e"))
        await trio.testing.wait_all_tasks_blocked()
        assert agent.calls == [("join", ["a"], False)]
        agent.monitored.info("news")
        assert (await caller.take(2))[1]["Log"].endswith("agent: news")
        agent.proceed.set()
        assert await caller.take(3) == [head(3), {"Num": 1}, head(4)]


async def test_a_join_fails_if_no_address_could_be_joined() -> None:
    refused = JoinOutcome("a", ADDRESS, JoinFailure(FailureKind.CONNECTION_REFUSED, "refused"))
    unknown = JoinOutcome("b", None, JoinFailure(FailureKind.UNRESOLVED, "lookup b: no such host"))
    async with session(agent := FakeAgent()) as caller:
        agent.outcomes = [refused, unknown]
        errors = "Failed to join 127.0.0.1: refused", "Failed to resolve b: lookup b: no such host"
        text = "\n\t* ".join(["2 errors occurred:", *errors]) + "\n\n"
        assert await caller.ask("join", 2, Existing=["a", "b"], Replay=True) == head(2, text)
        assert await caller.next() == {"Num": 0}
        agent.outcomes = [unknown, JoinOutcome("c", ADDRESS, None)]
        assert [await caller.ask("join", 3, Existing=["b", "c"]), await caller.next()] == [head(3), {"Num": 1}]
    assert agent.calls[0] == ("join", ["a", "b"], True)


async def test_tags_are_added_and_deleted() -> None:
    async with session(agent := FakeAgent()) as caller:
        agent.tags = {"a": "1", "b": "2"}
        assert await caller.ask("tags", 2, Tags={"c": "3"}, DeleteTags=["a"]) == head(2)
    assert agent.calls == [("set_tags", {"b": "2", "c": "3"})]


@pytest.mark.parametrize(("text", "fault"), [("!!!", 0), ("abc", 0), ("abcde", 4), ("AAA=AAAA", 4), ("é", 0)])
def test_keys_that_are_not_base64_are_refused(text: str, fault: int) -> None:
    with pytest.raises(CommandError, match=rf"^illegal base64 data at input byte {fault}$"):
        decode_base64(text)


async def test_the_agent_stops_after_a_leave_even_if_the_client_disconnects_but_not_after_a_refusal() -> None:
    async with session(agent := FakeAgent()) as caller:
        agent.refusals["leave"] = ["Leave already in progress"]
        assert await caller.ask("leave", 2) == head(2, "Leave already in progress")
        agent.proceed = trio.Event()
        assert await caller.ask("monitor", 3, LogLevel="debug") == head(3)
        await caller.send(request("leave", 4))
        await trio.testing.wait_all_tasks_blocked()
        await caller.stream.aclose()
        agent.monitored.info("the client does not read this")
        await trio.testing.wait_all_tasks_blocked()
        assert not agent.ended.is_set()
        agent.proceed.set()
        with trio.fail_after(5):
            await agent.ended.wait()


# ---- members

POOL = [
    serf_member("a1", tags={"role": "web", "dc": "eu"}),
    serf_member("a2", tags={"role": "webby"}),
    serf_member("b1", tags={"role": "db"}, status="failed"),
    serf_member("b2", status="left"),
]


async def test_filters_are_anchored_but_not_grouped() -> None:
    async with session(agent := FakeAgent()) as caller:
        agent.listing = POOL
        for filters, names in (
            ({"Tags": None, "Name": "", "Status": ""}, "a1 a2 b1 b2"),
            ({"Tags": {"role": "web"}}, "a1"),
            ({"Tags": {"role": "web.*"}}, "a1 a2"),
            ({"Tags": {"role": ""}}, "b2"),
            ({"Tags": {"role": "web.*", "dc": "eu"}}, "a1"),
            ({"Status": "failed|left"}, "b1 b2"),
            ({"Name": "a"}, ""),
            ({"Name": "a|2"}, "a1 a2 b2"),
            ({"Status": "alive", "Name": ".1"}, "a1"),
        ):
            assert await caller.ask("members-filtered", 2, **filters) == head(2)
            assert [member["Name"] for member in (await caller.next())["Members"]] == names.split(), filters


@pytest.mark.parametrize(
    "filters", [{"Status": "("}, {"Tags": {"a": "(?=x)"}}, {"Tags": {f"t{number}": r"\pL" for number in range(100)}}]
)
async def test_invalid_and_expensive_expressions_end_the_session(filters: dict[str, object]) -> None:
    async with session(agent := FakeAgent()) as caller:
        await caller.send(request("members-filtered", 2, **filters))
        assert await caller.is_disconnected()
    assert "Failed to compile regex" in agent.log.lines[-1]


async def test_a_long_list_of_members_is_not_interrupted_by_records() -> None:
    async with session(agent := FakeAgent()) as caller:
        agent.listing = [serf_member(f"n{number}") for number in range(3000)]
        assert await caller.ask("monitor", 2, LogLevel="info") == head(2)
        await caller.send(request("members", 3))
        for number in range(20):
            agent.monitored.info(f"line {number}")
        found = await caller.take(2 + 40)
        members = found[found.index(head(3)) + 1]["Members"]
        assert [member["Name"] for member in members] == [f"n{number}" for number in range(3000)]
        assert sum("Log" in record for record in found) == 20


# ---- streams


async def test_nothing_arrives_from_a_stream_after_it_was_stopped_and_its_seq_can_be_used_again() -> None:
    async with session(agent := FakeAgent()) as caller:
        for _ in range(100):
            assert await caller.ask("stream", 2, Type="user") == head(2)
            ((wanted, feed),) = agent.feeds
            assert wanted.matches("user", "deploy")
            for number in range(20):
                feed.send_nowait(user_event(f"e{number}", b"\0\xff", number))
            await caller.send(request("stop", 3, Stop=2), request("event", 4, Name="e"))
            while (found := await caller.next()) != head(3):
                assert "Event" in found or found == head(2)
            assert await caller.next() == head(4)


async def test_streams_and_queries_end_with_the_connection() -> None:
    async with session(agent := FakeAgent()) as caller:
        agent.hold_queries = True
        assert await caller.ask("stream", 2, Type="*") == head(2)
        assert await caller.ask("query", 3, Name="load") == head(3)
        await caller.stream.aclose()
        await trio.testing.wait_all_tasks_blocked()
        assert agent.feeds == []
        assert ("query ended", "load") in agent.calls


async def test_queries_can_be_answered_on_their_connection_until_the_deadline(
    autojump_clock: trio.testing.MockClock,
) -> None:
    unknown = "No pending queries matching ID"
    async with session(agent := FakeAgent()) as caller, session(agent) as other:
        assert await caller.ask("stream", 2, Type="*") == head(2)
        ((_, feed),) = agent.feeds
        feed.send_nowait(query_event("load", deadline=trio.current_time() + 3))
        assert (await caller.take(2))[1]["ID"] == 1
        assert await other.ask("respond", 3, ID=1, Payload=b"x") == head(3, unknown)
        assert await caller.ask("respond", 4, ID=1, Payload=b"42") == head(4)
        await trio.sleep(3.1)
        assert await caller.ask("respond", 5, ID=1, Payload=b"42") == head(5, unknown)
        for _ in range(PENDING_MAX + 1):
            await feed.send(query_event("load"))
            await caller.take(2)
        assert await caller.ask("respond", 6, ID=2, Payload=b"") == head(6, unknown)
        assert await caller.ask("respond", 7, ID=3, Payload=b"") == head(7)
    assert [call[2] for call in agent.calls if call[0] == "respond"] == [b"42", b""]


async def test_the_last_record_of_a_query_arrives_at_its_deadline() -> None:
    asked = {"Name": "load", "Payload": b"p", "FilterNodes": ["a"], "FilterTags": {"role": "w"}, "RequestAck": True}
    async with session(agent := FakeAgent()) as caller:
        agent.hold_queries = True
        assert await caller.ask("query", 2, **asked, RelayFactor=2, Timeout=1_500_000_000) == head(2)
        (replies,) = agent.open_queries
        replies.send_nowait(QueryAnswered(Ticket(1), "b", b"42"))
        assert (await caller.take(2))[1] == {"Type": "response", "From": "b", "Payload": b"42"}
        assert await caller.ask("event", 3, Name="e") == head(3)
        replies.close()
        assert (await caller.take(2))[1] == {"Type": "done", "From": "", "Payload": None}
    assert agent.calls[0] == ("query", QueryParams("load", b"p", ["a"], {"role": "w"}, True, 2, 1.5))


async def test_a_monitor_shows_the_latest_lines_and_new_ones_from_its_level_up() -> None:
    agent = FakeAgent()
    for number in range(LINES_MAX):
        agent.monitored.info(f"old {number}")
    agent.monitored.debug("old detail")
    async with session(agent) as caller:
        assert await caller.ask("monitor", 2, LogLevel="InFo") == head(2)
        lines = [record["Log"] for record in (await caller.take(2 * LINES_MAX - 2))[1::2]]
        assert [line.partition("agent: ")[2] for line in lines] == [f"old {number}" for number in range(1, LINES_MAX)]
        agent.monitored.debug("detail")
        agent.monitored.error("new")
        assert (await caller.take(2))[1]["Log"].endswith("agent: new")
        assert await caller.ask("stop", 3, Stop=2) == head(3)
        assert await caller.ask("monitor", 4, LogLevel="err") == head(4)


async def test_a_slow_monitor_loses_lines_and_shows_how_many() -> None:
    agent = FakeAgent()
    with agent.served.log_history.follow("INFO") as lines:
        for number in range(LINES_MAX + 5):
            agent.monitored.info(f"line {number}")
        assert [lines.receive_nowait() for _ in range(LINES_MAX)][-1].endswith(f"line {LINES_MAX - 1}")
        agent.monitored.info("after")
        assert "5 lines dropped" in lines.receive_nowait()
        assert lines.receive_nowait().endswith("after")

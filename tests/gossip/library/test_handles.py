"""What a program can do with its member, under asyncio, under trio and in threads. mypy checks the `assert_type`s."""

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import assert_type

import anyio
import pytest

import moot
from moot.gossip.library.problems import ProblemLog
from moot.gossip.serf.events import EventsDropped, QueueBacklog
from tests.gossip.library.members import both_libraries, local_member, names, read_until
from tests.support.processes import TIMEOUT, Net, Piped, until

pytestmark = pytest.mark.live


@pytest.fixture
def alone() -> Iterator[moot.BlockingHandle]:
    with local_member("a", tags={"role": "web"}) as me:
        yield assert_type(me, moot.BlockingHandle)


@pytest.mark.slow
@both_libraries
def test_two_async_members_work_together(library: str) -> None:
    async def answer(me: moot.AsyncHandle) -> None:
        async for query in me.queries():
            await me.respond(assert_type(query, moot.Query), query.payload + query.sender.encode())

    async def main() -> None:
        async with anyio.create_task_group() as tasks, local_member("a") as a, local_member("b") as b:
            assert_type(a, moot.AsyncHandle)
            tasks.start_soon(answer, b)  # it ends when the member leaves
            changes = a.watch()
            assert await b.join([a.address]) == [a.address]
            await b.set_tags({"role": "db"})
            async for event in changes:
                if assert_type(event, moot.MemberEvent).member.tags:
                    break
            assert names(a.members(status="alive", tags={"role": "db"})) == ["b"]
            await a.send_event("deploy", "v7")
            received = await anext(b.events())
            assert isinstance(received, moot.UserEvent)
            assert (received.name, received.payload) == ("deploy", b"v7")
            assert await a.query("echo", b"from ", tags={"role": "db"}, timeout=TIMEOUT) == {"b": b"from a"}
            assert await a.query("echo", timeout=2 * TIMEOUT, limit=1) == {"b": b"a"}
            with pytest.raises(moot.CommandError, match="no member named 'c'"):
                await a.force_leave("c")
            assert await anyio.to_thread.run_sync(a.blocking.join, [b.address]) == [b.address]

    async def within_timeout() -> None:
        with anyio.fail_after(TIMEOUT):
            await main()

    anyio.run(within_timeout, backend=library)


@pytest.mark.slow
def test_a_crashed_member_fails_and_can_be_forced_to_leave() -> None:
    with local_member("a", profile="local") as a:
        changes = a.watch()
        program = f"import moot, signal; moot.member('b', join=[{a.address!r}], port=0).start(); signal.pause()"
        with Piped(sys.executable, "-c", program):
            read_until(changes, "joined", "b")
            until(lambda: a.rtt("b") is not None, "an estimate")
            assert a.rtt("a", "b")
            assert (a.rtt("a"), a.rtt("c")) == (0, None)
        until(lambda: names(a.members(status=moot.Status.FAILED)) == ["b"], "the failure")
        a.force_leave("b", prune=True)
        last = read_until(changes, "removed", "b")[-3:]
        assert [event.change for event in last] == ["failed", "left", "removed"]
        assert a.member("b") is None


def test_tags_are_replaced_and_match_exactly(alone: moot.BlockingHandle) -> None:
    alone.set_tags({"zone": "eu 1.a"})
    assert alone.tags == {"zone": "eu 1.a"}
    assert names(alone.members(tags={"zone": "eu 1.a", "role": ""})) == ["a"]
    for value in ("eu", "eu 1.."):
        assert alone.members(tags={"zone": value}) == []
        alone.query("load", tags={"zone": value}, timeout=TIMEOUT)
    with pytest.raises(TimeoutError):
        alone.queries().next(0)
    with pytest.raises(moot.ConfigError, match="role=nomad"):
        alone.set_tags({"role": "nomad"})


async def test_a_query_is_answered_once(caplog: pytest.LogCaptureFixture) -> None:
    async def answer(me: moot.AsyncHandle) -> None:
        query = await anext(me.queries())
        assert query.name == "load"
        with pytest.raises(moot.MessageTooLarge):
            await me.respond(query, bytes(2000))
        assert await me.respond(query, "0.7")
        assert not await me.respond(query, "0.8")

    async with local_member("a", tags={"zone": "eu 1.a"}) as me, anyio.create_task_group() as tasks:
        tasks.start_soon(answer, me)
        assert await me.query("nobody", names=[], timeout=TIMEOUT) == {}
        assert await me.query("load", names=["a"], tags=me.tags, timeout=TIMEOUT) == {"a": b"0.7"}
    assert "response already sent" in caplog.text


def test_invalid_calls_raise_errors_and_the_member_keeps_running(alone: moot.BlockingHandle) -> None:
    with pytest.raises(moot.MessageTooLarge):
        alone.send_event("large", bytes(600))
    with pytest.raises(TypeError, match="payload must be bytes or str"):
        alone.send_event("number", 5)  # type: ignore[arg-type]  # on purpose
    with pytest.raises(TypeError, match="names must be a list"):
        alone.query("load", names="a")
    with pytest.raises(moot.CommandError, match="timeout must be above zero"):
        alone.query("load", timeout=0)
    with pytest.raises(ValueError, match="'up' is not a valid Status"):
        alone.members(status="up")  # type: ignore[arg-type]  # on purpose
    with pytest.raises(moot.CommandError, match="cannot force itself"):
        alone.force_leave("a")
    with pytest.raises(moot.JoinFailed, match="connection refused"):
        alone.join([Net().host()])
    with pytest.raises(moot.JoinRefused, match="loopback"):
        alone.join(["192.0.2.1"])
    alone.send_event("small")
    assert alone.events().next(TIMEOUT) == moot.UserEvent("small", b"", 1)


def test_both_handles_have_the_same_methods() -> None:
    assert set(dir(moot.AsyncHandle)) - {"blocking"} == set(dir(moot.BlockingHandle))


def test_force_leave_accepts_a_member_that_only_the_snapshot_lists(tmp_path: Path) -> None:
    snapshot = tmp_path / "snapshot"
    snapshot.write_text("alive: b 127.0.0.1:9\n")
    with local_member("a", snapshot=snapshot) as a:
        a.force_leave("b")
        with pytest.raises(moot.CommandError, match="no member named 'b'"):
            a.force_leave("b")


@pytest.mark.slow
def test_a_burst_of_events_ends_with_a_documented_error() -> None:
    def send_burst() -> None:
        for _ in range(100_000):
            me.send_event("invalidate", bytes(400))

    with local_member("a") as me, local_member("b", me):
        until(lambda: len(me.members()) == 2, "the join")
        with pytest.raises(moot.TooManyEvents, match="try again"):
            send_burst()


async def test_each_loss_of_events_and_a_trimmed_queue_are_logged(caplog: pytest.LogCaptureFixture) -> None:
    log = ProblemLog("a")
    for event in (EventsDropped(7), EventsDropped(8), QueueBacklog("event", 130, 0), QueueBacklog("event", 40, 9)):
        log(event)
    assert [re.findall(r"\d+", message) for message in caplog.messages] == [["7"], ["8"], ["9"]]

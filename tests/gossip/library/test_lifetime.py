"""How a member starts and ends: joins, errors, cancellation, Ctrl-C, exit and fork."""

import asyncio
import logging
import signal
import socket
import sys
import textwrap
import threading
from collections import UserDict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NoReturn

import anyio
import pytest

import moot
from moot.gossip.errors import LabelMissing
from moot.gossip.join_policy import JoinPolicy
from moot.gossip.library.view import View
from moot.gossip.serf.events import UserEventReceived
from moot.testing import BlockingCluster
from tests.gossip.library.members import both_libraries, local_member, names, read_until
from tests.support.processes import TIMEOUT, Net, Piped, any_host, until

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.macos]


@pytest.fixture
def peer() -> Iterator[moot.BlockingHandle]:
    with local_member("peer") as handle:
        yield handle


def program(peer: moot.BlockingHandle, code: str) -> Piped:
    """Run code in which `membership` is a member that joins the peer."""
    membership = f"moot.member('program', join=[{peer.address!r}], bind={any_host()!r}, port=0)"
    start = f"import asyncio, moot, os, sys, time, trio\nmembership = {membership}\n"
    return Piped(sys.executable, "-u", "-W", "error::ResourceWarning", "-c", start + textwrap.dedent(code))


def block(style: str, body: str) -> str:
    """A program that runs one line of code as a member, under asyncio, under trio or with a plain `with`."""
    if style == "plain":
        return f"with membership:\n {body}"
    run = "asyncio.run(main())" if style == "asyncio" else "trio.run(main)"
    return f"async def main():\n async with membership:\n  {body}\n{run}"


def has_thread(name: str) -> bool:
    return any(thread.name == f"moot {name}" for thread in threading.enumerate())


def test_joins_are_retried_until_another_member_responds(caplog: pytest.LogCaptureFixture) -> None:
    host = Net().host()
    with local_member("late", join=[host]) as late:
        assert names(late.members()) == ["late"]
        with moot.member("first", bind=host):
            read_until(late.watch(), "joined", "first")
    assert "connection refused" in caplog.text


def test_the_member_at_the_join_address_is_found_after_its_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("moot.gossip.library.runner.JOIN_POLICY", JoinPolicy(merge_interval=None))
    monkeypatch.setattr("moot.gossip.swim.push_pull.JOIN_TIMEOUT_MIN", 10 * TIMEOUT)
    net = Net()
    host, unresponsive = seeds = [net.host(), net.host()]
    with (
        moot.member("first", bind=host, join=[host]) as first,
        local_member("b", join=seeds),
        local_member("c", join=seeds),
        socket.create_server((unresponsive, 7946)) as listener,
    ):
        first.leave()
        listener.settimeout(TIMEOUT)
        # The first retries of both members hang at the other address, which must not delay their next ones.
        with listener.accept()[0], listener.accept()[0], moot.member("first", bind=host, join=[host]) as restarted:
            read_until(restarted.watch(), "joined", "c")


def test_a_name_that_does_not_resolve_is_no_refusal(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    membership = local_member("a", join=["crypto-1.invalid"])
    monkeypatch.setattr(socket, "getaddrinfo", fail)
    with membership:
        assert "Failed to resolve crypto-1.invalid" in caplog.text


@both_libraries
def test_a_pool_that_does_not_admit_the_member_prevents_the_block(
    library: str, peer: moot.BlockingHandle, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def enter(membership: moot.Membership) -> None:
        async with membership:
            pytest.fail("the block has started")

    monkeypatch.setattr("moot.gossip.library.commands.NAME_CHECK_TIMEOUT", TIMEOUT)
    with pytest.raises(moot.NameTaken, match=f"'peer' at {peer.address};"):
        anyio.run(enter, local_member("peer", peer), backend=library)
    with local_member("server", pool="nomad") as server, pytest.raises(moot.JoinRefused, match='pool="nomad"'):
        anyio.run(enter, local_member("refused", server), backend=library)
    assert not has_thread("refused")


def test_a_member_joins_the_agents_of_a_nomad_pool(own_state_folder: Path) -> None:
    with BlockingCluster(1, pool="nomad") as cluster:
        with local_member("api-1", join=[cluster.agents[0].gossip], pool="nomad") as me:
            me.set_tags({"team": "web"})
            assert me.tags["region"] == "programs"
            assert names(me.members()) == ["api-1", "moot-1.global"]
        cluster.until(lambda views: views["moot-1"].get("api-1") == "left")


def test_a_member_that_returns_at_a_new_address_is_listed_there_when_its_block_starts(
    peer: moot.BlockingHandle, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("moot.gossip.library.commands.MOVE_PINGS_MAX", 100)
    with local_member("script", peer):
        pass
    read_until(peer.watch(), "left", "script")
    with local_member("script", peer) as me:
        assert me.address in [member.address for member in peer.members()]


def test_a_later_refusal_is_raised_by_streams_and_calls_and_at_the_end(caplog: pytest.LogCaptureFixture) -> None:
    host = Net().host()
    with ExitStack() as stack:
        me = stack.enter_context(local_member("a", join=[host]))
        changes = me.watch()
        with moot.member("encrypted", bind=host, keys=[bytes(16)]), pytest.raises(moot.JoinRefused):
            read_until(changes, "joined", "encrypted")
        for call in (me.members, lambda: me.send_event("deploy"), stack.close):
            with pytest.raises(moot.JoinRefused, match="check `keys`"):
                call()
    assert "a: the member has stopped" in caplog.text


def test_a_member_that_has_had_a_peer_outlasts_a_seed_with_a_wrong_key(caplog: pytest.LogCaptureFixture) -> None:
    host = Net().host()
    with moot.member("seed", bind=host) as seed, local_member("a", seed) as me:
        seed.leave()
        with moot.member("seed", bind=host, keys=[bytes(16)]):
            until(lambda: "a: Failed to join" in caplog.text and "Hint: check `keys`" in caplog.text, "the warning")
        with moot.member("seed", bind=host):
            until(lambda: names(me.members(status="alive")) == ["a", "seed"], "the seed is back")


def test_an_error_that_cannot_be_copied_releases_the_waiters(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run_jobs(*_: object) -> None:
        raise LabelMissing

    monkeypatch.setattr("moot.gossip.library.runner.Runner._run_jobs", run_jobs)
    with pytest.raises(moot.NotRunning, match="unexpected error"), local_member("a") as me:
        me.send_event("deploy")


@pytest.mark.parametrize("error", [LookupError, AssertionError, SystemExit])
def test_the_programs_code_cannot_stop_the_member(
    error: type[BaseException], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def fail(_: object) -> NoReturn:
        raise error("in the program")

    class Lazy(UserDict[str, str]):
        __iter__ = fail

    monkeypatch.setattr(logging.getLogger("moot"), "filters", [fail])
    with local_member("a", join=[Net().host()]) as me:  # logs that the address refuses the connection
        assert f"{error.__name__}: in the program" in capsys.readouterr().err
        with pytest.raises(error):
            me.set_tags(Lazy())
        with pytest.raises(error):
            me.query("load", names=Lazy())
        me.send_event("deploy")


def test_a_bug_in_the_thread_reaches_the_program(monkeypatch: pytest.MonkeyPatch) -> None:
    def record(self: View, event: object) -> None:
        assert not isinstance(event, UserEventReceived)

    monkeypatch.setattr(View, "record", record)
    with pytest.raises(moot.NotRunning, match="unexpected error") as raised, local_member("a") as me:
        me.send_event("deploy")
    assert isinstance(raised.value.__cause__, AssertionError)


def test_a_logging_handler_that_uses_the_member_gets_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    errors: list[str] = []

    def emit(_: logging.LogRecord) -> None:
        calls: list[Callable[[], object]] = [lambda: me.send_event("warning"), me.leave]
        for call in calls:
            try:
                call()
            except RuntimeError as error:
                errors.append(str(error))

    handler = logging.Handler()
    monkeypatch.setattr(handler, "emit", emit)
    with local_member("a") as me, monkeypatch.context() as patch:
        patch.setattr(logging.getLogger("moot"), "handlers", [handler])
        me.join([me.address, Net().host()])  # logs that the second address refuses the connection
    assert len(errors) >= 2
    assert all("cannot be used in its own thread" in error for error in errors)


@both_libraries
def test_exceptions_from_the_block_pass_through_unchanged(library: str) -> None:
    cause = KeyError("the cause")
    errors = [RuntimeError("plain"), ExceptionGroup("group", [ValueError()])]

    async def main(error: Exception) -> None:
        async with local_member("a"):
            raise error from cause

    for error in errors:
        with pytest.raises(type(error)) as raised:
            anyio.run(main, error, backend=library)
        assert (raised.value, raised.value.__cause__, raised.value.__context__) == (error, cause, None)


@both_libraries
def test_a_cancelled_block_ends_after_the_member_has_left(library: str, peer: moot.BlockingHandle) -> None:
    async def main() -> None:
        with anyio.CancelScope() as scope:  # it keeps cancelling, also during the leave
            async with local_member("cancelled", peer):
                scope.cancel()
                await anyio.sleep_forever()
        assert scope.cancelled_caught

    anyio.run(main, backend=library)
    assert not has_thread("cancelled")
    read_until(peer.watch(), "left", "cancelled")


def test_a_start_can_be_cancelled() -> None:
    async def main(address: str) -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.2), local_member("impatient", join=[address], profile="wan"):
                pytest.fail("the block has started")

    with socket.create_server((Net().host(), 0)) as silent:
        asyncio.run(main("{}:{}".format(*silent.getsockname())))
    assert not has_thread("impatient")


def test_a_member_does_not_start_under_gevent(monkeypatch: pytest.MonkeyPatch) -> None:
    membership = local_member("a")
    monkeypatch.setattr("socket.socket.__module__", "gevent._socket3")
    with pytest.raises(moot.ConfigError, match="gevent"):
        membership.start()


def test_a_member_cannot_be_used_after_it_has_left() -> None:
    membership = local_member("a")
    with ThreadPoolExecutor() as threads, membership as me:
        queries = me.queries()
        unanswered = threads.submit(me.query, "load", timeout=TIMEOUT)
        queries.next(TIMEOUT)
    assert isinstance(unanswered.exception(), moot.NotRunning)
    assert list(queries) == []
    for call in (me.members, me.watch, me.events, lambda: me.rtt("a"), lambda: me.send_event("deploy")):
        with pytest.raises(moot.NotRunning, match="'a' has left"):
            call()
    me.leave()
    with pytest.raises(RuntimeError, match="already started"):
        membership.start()


@pytest.mark.parametrize("style", ["asyncio", "trio", "plain"])
def test_a_member_leaves_on_ctrl_c(peer: moot.BlockingHandle, style: str) -> None:
    sleep = "time.sleep" if style == "plain" else f"await {style}.sleep"
    with program(peer, block(style, f"print('ready'); [{sleep}(0.1) for _ in range(6000)]")) as process:
        assert process.stdout.readline() == "ready\n"
        assert process.finish(signal.SIGINT)[1].endswith("\nKeyboardInterrupt\n")
    read_until(peer.watch(), "left", "program")


def test_a_member_without_a_block_leaves_when_python_exits(peer: moot.BlockingHandle) -> None:
    with program(peer, "membership.start().send_event('goodbye')") as process:
        code, errors = process.finish()
    assert (code, [line for line in errors.splitlines() if "could not run for" not in line]) == (0, [])
    read_until(peer.watch(), "left", "program")
    assert isinstance(peer.events().next(TIMEOUT), moot.UserEvent)


def test_a_member_leaves_while_the_program_has_frozen_time(peer: moot.BlockingHandle) -> None:
    freeze = """
        for module in list(sys.modules.values()):  # as freezegun does
            for name in {"perf_counter", "monotonic"}.intersection(vars(module)):
                setattr(module, name, lambda: 1.0)
        with membership:
            pass
    """
    with program(peer, freeze) as process:
        assert process.finish()[0] == 0
    read_until(peer.watch(), "left", "program")


FORK = """
with membership as me:
    changes = me.watch()
    if os.fork():
        os.wait()
        me.send_event("the parent still runs")
        print(me.member(me.name).status)
    else:
        for call in (me.members, changes.next, lambda: me.send_event("deploy")):
            try:
                call()
            except moot.NotRunning as error:
                print(error)
        with moot.member("child", join=[me.address], port=0):
            pass
"""
ORPHAN = """
import socket
me = membership.start()
closed_at_exit, parent_end = os.pipe()
if os.fork():
    sys.exit()
os.close(parent_end)
os.read(closed_at_exit, 1)
host, port = me.address.split(":")
socket.create_server((host, int(port))).close()
print("the port is free")
"""


def test_a_forked_process_cannot_use_the_member_but_can_start_its_own(peer: moot.BlockingHandle) -> None:
    with program(peer, FORK) as process:
        *errors, status = process.communicate(timeout=TIMEOUT)[0].splitlines()
    assert ["cannot be used after a fork" in error for error in errors] == [True] * 3
    assert (status, process.returncode) == ("alive", 0)
    until(lambda: names(peer.members(status="left")) == ["child", "program"], "both have left")


def test_a_forked_process_does_not_keep_the_port(peer: moot.BlockingHandle) -> None:
    with program(peer, ORPHAN) as process:
        output, _ = process.communicate(timeout=TIMEOUT)
    assert output == "the port is free\n"


@pytest.mark.parametrize("style", ["asyncio", "plain"])
@pytest.mark.parametrize("work", ["time.sleep(10)", "any(time.monotonic() > end for _ in iter(int, 1))"])
def test_a_program_that_is_busy_for_ten_seconds_stays_alive(peer: moot.BlockingHandle, style: str, work: str) -> None:
    changes = peer.watch()
    with program(peer, block(style, f"end = time.monotonic() + 10; {work}")) as process:
        assert process.finish()[0] == 0
    assert "failed" not in [event.change for event in read_until(changes, "left", "program")]

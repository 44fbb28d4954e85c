"""The snapshot file: when lines are written, and what happens when the file or the disk fails."""

import errno
import os
import resource
import stat
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import DEFAULT, Mock

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from moot.gossip.address import Address
from moot.gossip.net.disk import snapshotter
from moot.gossip.net.disk.files import Disk
from moot.gossip.net.disk.snapshotter import CLOCK_INTERVAL, COMPACT_INTERVAL, FLUSH_INTERVAL, Snapshotter
from moot.gossip.serf import snapshot
from moot.gossip.serf.events import Event, MemberChange, MemberEvent, RejoinAbandoned
from moot.gossip.serf.snapshot import Restored, replay
from tests.support.pool import no_threads, until
from tests.support.serf import member_event

TICK = 1.1 * FLUSH_INTERVAL
HERE = Address.parse("127.0.0.1", 7946)
ALIVE_A = "alive: a 127.0.0.1:7946"


def joined(name: str) -> MemberEvent:
    return member_event(MemberChange.JOIN, name)


def flapping() -> list[MemberEvent]:
    """Return enough failures and joins of the member `a` to cause a compaction."""
    return [member_event(MemberChange.FAILED, "a"), joined("a")] * (snapshot.COMPACT_SIZE_MIN // 50)


class Snapshot:
    """A snapshotter with its file and messages."""

    def __init__(self, path: Path, *, rejoin: bool = False, is_own: bool = False) -> None:
        self.path = path
        self.reports: list[str] = []
        self.clocks = (1, 1, 1)
        self.disk = Mock(wraps=Disk())
        self.writer = Snapshotter(
            path,
            rejoin_after_leave=rejoin,
            report=self._report,
            clocks=lambda: self.clocks,
            disk=self.disk,
            is_own=is_own,
        )

    def _report(self, text: str) -> None:
        self.reports.append(text.removeprefix(f"snapshot {self.path}: "))

    def record(self, *events: Event) -> None:
        for event in events:
            self.writer.record(event)

    @property
    def lines(self) -> list[str]:
        return self.path.read_text().splitlines()

    def content(self) -> Restored:
        return replay([self.path.read_bytes()], rejoin_after_leave=False)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        await self.writer.open()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.writer.run)
            yield
            nursery.cancel_scope.cancel()
        await self.writer.close()


@pytest.fixture
def file(tmp_path: Path) -> Snapshot:
    return Snapshot(tmp_path / "snapshot")


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> MockClock:
    """Virtual time. Disk operations take none, because the clock would jump while a thread is working."""

    async def run_sync(work: Callable[..., object], *args: Any, **_: object) -> object:
        return work(*args)

    monkeypatch.setattr("trio.to_thread.run_sync", run_sync)
    return MockClock(autojump_threshold=0.0)


@contextmanager
def disk_full_at(size: int) -> Iterator[None]:
    """No file of this process can grow beyond `size` bytes."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


async def test_the_file_is_completed_after_a_lack_of_threads(file: Snapshot, clock: MockClock) -> None:
    async with file.running():
        with no_threads():
            file.record(joined("a"))
            await trio.sleep(TICK)
        assert file.reports[0] == "could not be written: can't start new thread"
        await trio.sleep(COMPACT_INTERVAL + 2 * TICK)
        assert ALIVE_A in file.lines


async def test_recorded_events_are_restored_after_a_restart(file: Snapshot, clock: MockClock) -> None:
    async with file.running():
        assert file.writer.restored == Restored()
        assert stat.S_IMODE(file.path.stat().st_mode) == 0o644
        file.record(joined("a"), joined("b"), member_event(MemberChange.FAILED, "b"))
        file.clocks = (5, 6, 7)
    again = Snapshot(file.path)
    async with again.running():
        expected = Restored(alive={"a": HERE}, failed={"b": HERE}, clock=4, event_clock=5, query_clock=6)
        assert again.writer.restored == expected
        again.record(RejoinAbandoned("b"))
    assert again.lines[-1] == "not-alive: b"
    assert file.reports == again.reports == []


async def test_the_last_lines_are_written_even_if_closing_is_cancelled(
    file: Snapshot, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshotter, "WAIT_MAX", 30)
    await file.writer.open()
    file.record(joined("a"))
    with trio.move_on_after(0):
        await file.writer.close()
    assert file.lines == [ALIVE_A]


async def test_lines_are_written_after_half_a_second_and_clocks_alone_after_ten(
    file: Snapshot, clock: MockClock
) -> None:
    async with file.running():
        await trio.sleep(0.1)
        file.record(joined("a"))
        assert file.lines == []
        file.clocks = (3, 1, 1)
        await trio.sleep(TICK)
        assert file.lines == [ALIVE_A, "clock: 2"]
        file.clocks = (3, 4, 5)
        await trio.sleep(CLOCK_INTERVAL / 2)
        assert len(file.lines) == 2
        await trio.sleep(CLOCK_INTERVAL)
        assert file.lines[2:] == ["event-clock: 3", "query-clock: 4"]


async def test_a_leave_is_on_disk_when_it_returns_and_only_the_clock_follows(
    file: Snapshot, clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[bytes] = []
    monkeypatch.setattr(os, "fsync", lambda handle: synced.append(file.path.read_bytes()))
    async with file.running():
        file.record(joined("a"))
        file.clocks = (2, 1, 1)
        await file.writer.leave()
        assert synced == [f"{ALIVE_A}\nclock: 1\nleave\n".encode()]
        file.record(joined("b"))
        file.clocks = (3, 9, 9)
    assert file.lines[3:] == ["clock: 2"]


async def test_a_leave_is_removed_when_the_agent_rejoins(file: Snapshot, clock: MockClock) -> None:
    file.path.write_text(f"{ALIVE_A}\nleave\n")
    rejoining = Snapshot(file.path, rejoin=True)
    async with rejoining.running():
        assert rejoining.writer.restored.alive == {"a": HERE}
        await trio.sleep(CLOCK_INTERVAL + TICK)
    assert file.content().alive == {"a": HERE}


# unusual contents


async def test_invalid_lines_are_reported_and_an_incomplete_one_is_removed(file: Snapshot, clock: MockClock) -> None:
    file.path.write_bytes(b"\xff\x1b garbage\n" + ALIVE_A.encode() + b"\nalive: b 127.0.0.2:79")
    async with file.running():
        file.record(joined("c"))
    assert list(file.content().alive) == ["a", "c"]
    assert file.reports == [
        "line 1 skipped, unknown line type",
        "incomplete last line skipped, probably from a crash",
    ]


@pytest.mark.parametrize("content", [b"c2VjcmV0\n", b"c2VjcmV0", b'[\n  "c2VjcmV0"\n]', b"# notes\n", b"\0\0\1"])
@pytest.mark.parametrize("name", ["snapshot", "snapshot.compact"])
async def test_a_foreign_file_is_neither_changed_nor_quoted(
    file: Snapshot, clock: MockClock, name: str, content: bytes
) -> None:
    (foreign := file.path.with_name(name)).write_bytes(content)
    async with file.running():
        file.record(joined("a"))
    assert foreign.read_bytes() == content
    assert ("it is not a snapshot" in "".join(file.reports)) == (foreign == file.path)
    assert "c2VjcmV0" not in "".join(file.reports)


@pytest.mark.parametrize(
    ("content", "is_own"),
    [(b"ali", False), (bytes(70_000), False), (b"\0\0ck: 3\nclock: 7\n", False), (b"\xff" * 64, True)],
    ids=["torn", "zeros", "hole", "garbled"],
)
async def test_a_damaged_snapshot_is_continued(
    tmp_path: Path, clock: MockClock, content: bytes, is_own: bool
) -> None:
    file = Snapshot(tmp_path / "snapshot", is_own=is_own)
    file.path.write_bytes(content)
    async with file.running():
        file.record(joined("a"))
    assert list(file.content().alive) == ["a"]


async def test_only_the_end_of_a_huge_file_is_read_and_it_is_compacted(
    file: Snapshot, clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshotter, "READ_MAX", 256 * 1024)
    with file.path.open("wb") as huge:
        huge.write(b"alive: old 127.0.0.1:7946\n")
        huge.truncate(2**30)
        huge.seek(0, os.SEEK_END)
        huge.write(f"\n{ALIVE_A}\n".encode())
    async with file.running():
        assert file.writer.restored.alive == {"a": HERE}
        assert "of which only the last 262144 were read" in file.reports[0]
        await trio.sleep(CLOCK_INTERVAL + TICK)
    assert file.lines[0] == ALIVE_A


async def test_the_new_file_of_a_serf_agent_that_crashed_while_compacting_is_used(
    file: Snapshot, clock: MockClock
) -> None:
    fresh = file.path.with_name("snapshot.compact")
    for content in (ALIVE_A, "alive: b 127"):  # the second one is incomplete, and the old file still exists
        fresh.write_text(f"{content}\n")
        await file.writer.open()
        await file.writer.close()
        assert file.writer.restored.alive == {"a": HERE}
    assert file.reports == ["was missing; using snapshot.compact, which a crash left behind"]


async def test_the_temporary_file_of_a_killed_agent_is_removed(file: Snapshot, clock: MockClock) -> None:
    file.path.with_name("snapshot.123.new").touch()
    await file.writer.open()
    assert os.listdir(file.path.parent) == ["snapshot"]


async def test_a_deleted_file_is_restored(file: Snapshot, clock: MockClock) -> None:
    async with file.running():
        file.record(joined("a"))
        await trio.sleep(TICK)
        file.path.unlink()
        file.record(joined("b"))
    assert list(file.content().alive) == ["a", "b"]


# errors


async def test_a_file_that_cannot_be_read_is_never_written(
    file: Snapshot, clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshotter, "replay", Mock(side_effect=OSError(errno.EIO, "Input/output error")))
    os.mkfifo(file.path.with_name("pipe"))
    file.path.write_text(ALIVE_A)
    for path, reason in (
        (file.path.parent, "Is a directory"),
        (Path("."), "Is a directory"),
        (file.path.with_name("pipe"), "not a regular file"),
        (Path("/dev/zero"), "not a regular file"),
        (file.path, "Input/output error"),
    ):
        unusable = Snapshot(path)
        async with unusable.running():
            unusable.record(joined("b"))
            await unusable.writer.leave()
            await trio.sleep(TICK)
        assert unusable.writer.restored == Restored()
        assert unusable.reports == [f"cannot be read, so nothing is restored and the file is left as it is: {reason}"]
    assert file.lines == [ALIVE_A]


async def test_a_missing_folder_is_reported_once_and_used_when_it_exists(tmp_path: Path, clock: MockClock) -> None:
    file = Snapshot(tmp_path / "missing" / "snapshot")
    async with file.running():
        file.record(joined("a"))
        await trio.sleep(10 * COMPACT_INTERVAL)
        reason = "No such file or directory"
        assert file.reports == [f"could not be written: {reason}", f"could not be compacted: {reason}"]
        file.path.parent.mkdir()
        await trio.sleep(COMPACT_INTERVAL + TICK)
        assert file.content().alive == {"a": HERE}
    assert file.reports[2:] == ["is complete again"]


async def test_a_full_disk_loses_no_written_line_and_missing_ones_are_written_later(
    file: Snapshot, clock: MockClock
) -> None:
    async with file.running():
        file.record(*(joined(f"m{number}") for number in range(10)))
        await trio.sleep(TICK)
        written = file.path.read_bytes()
        with disk_full_at(len(written) + 10):
            file.record(joined("late"), member_event(MemberChange.FAILED, "m1"))
            await trio.sleep(TICK)
            file.record(joined("later"))
            await trio.sleep(3 * COMPACT_INTERVAL)
            # nothing follows the incomplete line, and an agent that is killed now restores all written lines
            assert file.path.read_bytes() == written + b"alive: lat"
            assert os.listdir(file.path.parent) == ["snapshot"]
        assert file.reports == ["could not be written: File too large", "could not be compacted: File too large"]
        await trio.sleep(COMPACT_INTERVAL)
        assert file.reports[2:] == ["is complete again"]
        file.record(joined("last"))
    restored = file.content()
    assert list(restored.alive) == ["m0", *(f"m{number}" for number in range(2, 10)), "late", "later", "last"]
    assert restored.failed == {"m1": HERE}


async def test_compaction_is_retried_every_30_seconds_and_at_a_leave(file: Snapshot, clock: MockClock) -> None:
    file.disk.append.side_effect = file.disk.replace.side_effect = OSError(errno.ENOSPC, "No space left on device")
    async with file.running():
        file.record(joined("a"))
        await trio.sleep(TICK)
        assert len(file.disk.method_calls) == 2  # an append and a compaction
        await trio.sleep(3 * COMPACT_INTERVAL)
        assert len(file.disk.method_calls) == 5
        await file.writer.leave()
        assert len(file.disk.method_calls) == 6
        file.disk.reset_mock(side_effect=True)
    assert file.lines[-1] == "leave"


async def test_an_error_while_syncing_a_leave_is_reported(
    file: Snapshot, clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    await file.writer.open()
    with monkeypatch.context() as patched:
        patched.setattr(os, "fsync", Mock(side_effect=OSError(errno.EIO, "Input/output error")))
        await file.writer.leave()
    assert file.reports == [f"could not be {action}: Input/output error" for action in ("written", "compacted")]
    await file.writer.close()
    assert "leave" in file.lines


# compaction


@pytest.mark.parametrize(("old", "new"), [(0o640, 0o640), (0o757, 0o644)], ids=["kept", "executable, as by Serf"])
async def test_a_large_file_is_compacted_and_continued(file: Snapshot, clock: MockClock, old: int, new: int) -> None:
    file.path.touch()
    file.path.chmod(old)
    async with file.running():
        file.record(joined("b"), *flapping())
        await trio.sleep(TICK)
        compacted = ["alive: b 127.0.0.1:7946", ALIVE_A, "clock: 0", "event-clock: 0", "query-clock: 0"]
        assert file.lines == compacted
        file.record(joined("c"))
    assert file.lines == [*compacted, "alive: c 127.0.0.1:7946"]
    assert stat.S_IMODE(file.path.stat().st_mode) == new
    assert file.reports == []


async def test_a_crash_during_compaction_leaves_a_complete_file(
    file: Snapshot, clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    contents: list[Restored] = []

    def replace(source: Path, target: Path) -> None:
        contents.extend(replay([path.read_bytes()], rejoin_after_leave=False) for path in (target, source))
        original(source, target)

    original = os.replace
    monkeypatch.setattr(os, "replace", replace)
    async with file.running():
        file.record(joined("b"), *flapping())
        await trio.sleep(TICK)
    assert contents == [Restored(alive={"b": HERE, "a": HERE})] * 2


def slow_disk(monkeypatch: pytest.MonkeyPatch) -> tuple[trio.Event, threading.Event]:
    """Block `fsync` until the second event. The first event is set when it was called."""
    called, resume = trio.Event(), threading.Event()
    token = trio.lowlevel.current_trio_token()

    def slow(handle: int) -> None:
        token.run_sync_soon(called.set)
        assert resume.wait(30)

    monkeypatch.setattr(os, "fsync", slow)
    return called, resume


async def test_events_during_a_slow_compaction_are_appended_to_the_new_file(
    file: Snapshot, monkeypatch: pytest.MonkeyPatch
) -> None:
    called, resume = slow_disk(monkeypatch)
    async with file.running():
        file.record(*flapping())
        with trio.fail_after(30):
            await called.wait()
        file.record(joined("b"), member_event(MemberChange.FAILED, "a"))
        resume.set()
        await until(lambda: "b" in file.content().alive)
    assert file.content() == Restored(alive={"b": HERE}, failed={"a": HERE})


async def test_closing_waits_for_a_leave(file: Snapshot, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshotter, "WAIT_MAX", 30)
    await file.writer.open()
    file.record(joined("a"))
    called, resume = slow_disk(monkeypatch)
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(file.writer.leave)
            await called.wait()
            nursery.start_soon(file.writer.close)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(file.writer.leave)  # runs after the file is closed
            await trio.testing.wait_all_tasks_blocked()
            resume.set()
    assert file.lines == [ALIVE_A, "leave"]
    assert file.reports == []


# a stalled disk


@pytest.fixture
def stalled(file: Snapshot, monkeypatch: pytest.MonkeyPatch) -> Iterator[threading.Event]:
    """Block all appends and compactions until the event is set."""
    resume = threading.Event()

    def wait(*_: object) -> object:
        assert resume.wait(30)
        return DEFAULT  # makes the mock call the real disk

    file.disk.append.side_effect = file.disk.replace.side_effect = wait
    monkeypatch.setattr(snapshotter, "FLUSH_INTERVAL", 0.01)
    yield resume
    resume.set()


async def test_a_stalled_disk_is_reported_and_the_file_catches_up(
    file: Snapshot, stalled: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshotter, "APPEND_TIMEOUT", 0.05)
    async with file.running():
        file.record(joined("a"))
        await until(lambda: file.reports == ["could not be written: the disk does not respond"])
        monkeypatch.setattr(snapshotter, "APPEND_TIMEOUT", 30)
        file.record(joined("b"), member_event(MemberChange.FAILED, "a"))
        stalled.set()
        await until(lambda: file.content() == Restored(alive={"b": HERE}, failed={"a": HERE}))
    assert file.reports[1:] == ["is complete again"]


async def test_leaving_and_closing_do_not_wait_for_a_stalled_disk(
    file: Snapshot, stalled: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with file.running():
        monkeypatch.setattr(snapshotter, "WAIT_MAX", 0.05)
        file.record(joined("a"))
        await file.writer.leave()
    assert file.lines == []
    assert file.reports == ["could not be written: the disk does not respond"]


async def test_lines_beyond_the_limit_are_replaced_by_a_compaction(
    file: Snapshot, clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshotter, "PENDING_MAX", 100)
    names = [f"m{number}" for number in range(50)]
    async with file.running():
        file.record(*map(joined, names))
        assert len(file.writer._pending) < 200
    assert list(file.content().alive) == names

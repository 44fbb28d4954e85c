"""Snapshots: what their lines mean, and which lines each event appends."""

import pytest

from moot.gossip.address import Address
from moot.gossip.serf import snapshot
from moot.gossip.serf.events import Event, MemberChange, MemberLeaving, RejoinAbandoned
from moot.gossip.serf.members import MemberStatus, SerfMember
from moot.gossip.serf.snapshot import LINE_MAX, WARNINGS_MAX, Restored, SnapshotRecorder, replay
from tests.support.rpc import user_event
from tests.support.serf import member_event, query_event
from tests.support.swim import address, member

A, B = address(1), address(2)
JOIN, LEAVE, FAILED = MemberChange.JOIN, MemberChange.LEAVE, MemberChange.FAILED
UPDATE, REAP = MemberChange.UPDATE, MemberChange.REAP


def read(*lines: str | bytes, rejoin: bool = False) -> Restored:
    raw = [line if isinstance(line, bytes) else line.encode() for line in lines]
    return replay([b"".join(line + b"\n" for line in raw)], rejoin_after_leave=rejoin)


def recorded(*events: Event, recorder: SnapshotRecorder | None = None) -> list[str]:
    """The lines for these events, while the member clock does not advance."""
    recorder = recorder or SnapshotRecorder()
    return b"".join(recorder.record(event, 1) for event in events).decode().splitlines()


# reading


def test_the_last_line_about_a_member_or_clock_counts() -> None:
    assert replay([], rejoin_after_leave=False) == replay([b""], rejoin_after_leave=False) == Restored()
    restored = read(
        "alive: a 127.0.0.1:7946",
        "alive: b 127.0.0.2:7946",
        "not-alive: a",
        "alive: c 127.0.0.1:1",
        "alive: c 127.0.0.2:7946",
        "# moot failed: b 127.0.0.2:7946",
        "# moot failed: d 127.0.0.1:7946",
        "# moot failed: e 127.0.0.1:7946",
        "alive: d [fd00::1]:7946",
        "not-alive: e",
        "clock: 5",
        "event-clock: " + "0" * 100 + "6",
        "query-clock: 18446744073709551615",
        "clock: 3",
        *("# alive: a 127.0.0.1:7946", "#", "coordinate: {}", "# moot failed:"),
    )
    alive = {"c": B, "d": Address.parse("fd00::1", 7946)}
    assert restored == Restored(alive, {"b": B}, clock=3, event_clock=6, query_clock=2**64 - 1)


def test_members_are_restored_in_the_order_of_their_last_lines() -> None:
    assert list(read(*(f"alive: {name} 127.0.0.1:7946" for name in "aba")).alive) == ["b", "a"]


def test_names_may_contain_blanks_and_any_bytes() -> None:
    restored = read("alive:  two  words  127.0.0.1:7946", b"alive: \xff\r 127.0.0.1:7946", "alive:  127.0.0.1:7946")
    assert list(restored.alive) == [" two  words ", "\udcff\r", ""]
    assert read("alive: a  127.0.0.1:7946", "not-alive: a ").alive == {}


@pytest.mark.parametrize(
    ("line", "error"),
    [
        *((f"alive: {rest}", "no address") for rest in ("a", "127.0.0.1:7946")),
        *((f"alive: a 127.0.0.1{port}", "no address") for port in ("", ":0", ":65536", ":7946x")),
        *((f"alive: a {host}:7946", "no address") for host in ("127.0.0.256", "localhost", "[127.0.0.1", "")),
        ("# moot failed: a", "no address"),
        *((f"clock: {number}", "not a 64-bit") for number in ("", "-1", "+1", "1_0", "\u0661", "1 ", str(2**64))),
        ("event-clock: " + "9" * 5000, "not a 64-bit"),
        *((line, "unknown line type") for line in ("", "leave ", "alive:", " alive: a 127.0.0.1:7946")),
    ],
)
def test_an_invalid_line_is_skipped_and_reported(line: str, error: str) -> None:
    restored = read("alive: x 127.0.0.1:7946", "clock: 3", line, "alive: y 127.0.0.2:7946")
    assert (restored.alive, restored.clock) == ({"x": A, "y": B}, 3)
    (warning,) = restored.warnings
    assert warning.startswith(f"line 3 skipped, {error}")


def test_warnings_are_few_and_quote_nothing() -> None:
    assert read(b"\x1b[31m\xff").warnings == ["line 1 skipped, unknown line type"]
    restored = read(*["junk" * 100] * 1000, "clock: 4")
    assert restored.clock == 4
    assert len(restored.warnings) == WARNINGS_MAX + 1
    assert restored.warnings[-1] == "990 more lines skipped"
    assert max(map(len, restored.warnings)) < 130


@pytest.mark.parametrize("size", [1, 4096, 3 * LINE_MAX])
@pytest.mark.parametrize("torn", [b"", b"alive: b 127.0"])
def test_a_line_after_nul_bytes_is_read(torn: bytes, size: int) -> None:
    content = b"alive: a 127.0.0.1:7946\n" + torn + bytes(size) + b"alive: c 127.0.0.2:7946\n"
    chunks = [content[start : start + 4096] for start in range(0, len(content), 4096)]
    assert replay(chunks, rejoin_after_leave=False) == Restored(alive={"a": A, "c": B})


def test_long_and_incomplete_lines_are_skipped() -> None:
    chunks = [b"clock: 3\n", *[b"x" * 65536] * 64, b"\nclock: 4\n", *[b"y" * 65536] * 64]
    restored = replay(chunks, rejoin_after_leave=False)
    assert (restored.clock, restored.torn_size) == (4, 64 * 65536)
    assert restored.warnings[0].startswith(f"line 2 skipped, longer than {LINE_MAX} bytes")
    assert restored.warnings[1:] == ["incomplete last line skipped, probably from a crash"]
    assert read("#" * LINE_MAX).warnings == []


def test_the_oldest_of_too_many_members_are_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "LISTED_BYTES_MAX", 10 * (snapshot.LINE_OVERHEAD + 3))
    names = [f"n{number}" for number in range(20, 60)]
    assert list(read(*(f"alive: {name} 127.0.0.1:7946" for name in names)).alive) == names[-10:]
    recorder = SnapshotRecorder()
    recorded(*(member_event(JOIN, name) for name in names), recorder=recorder)
    assert list(replay([recorder.content()], rejoin_after_leave=False).alive.items()) == [
        (name, A) for name in names[-10:]
    ]


# writing


@pytest.mark.parametrize(
    ("changes", "lines"),
    [
        ((JOIN, LEAVE, REAP), ["alive: a 127.0.0.1:7946", "not-alive: a"]),
        ((FAILED, REAP, REAP), ["not-alive: a", "# moot failed: a 127.0.0.1:7946", "not-alive: a"]),
        ((JOIN, UPDATE, REAP), ["alive: a 127.0.0.1:7946", "not-alive: a"]),
    ],
)
def test_changes_of_members_are_recorded(changes: tuple[MemberChange, ...], lines: list[str]) -> None:
    assert recorded(*(member_event(change, "a") for change in changes)) == lines


def test_members_without_a_valid_address_or_name_are_not_recorded_as_alive() -> None:
    for invalid in (Address(b"", 7946), Address(b"123", 7946), Address(bytes(4), 0), Address(bytes(4), 65536)):
        events = (member_event(JOIN, "a"), member_event(JOIN, "a", invalid), member_event(FAILED, "b", invalid))
        assert recorded(*events)[1:] == ["not-alive: a", "not-alive: b"]
    recorder = SnapshotRecorder()
    for forged in ("a 127.0.0.1:7946\nalive: evil", "a\0alive: evil"):
        assert recorded(*(member_event(change, forged) for change in MemberChange), recorder=recorder) == []
    assert b"evil" not in recorder.content()
    line = recorder.record(member_event(JOIN, "ü \udcff\r\t"), 1)
    assert line == b"alive: \xc3\xbc \xff\r\t 127.0.0.1:7946\n"


def test_clocks_are_recorded_when_they_have_advanced() -> None:
    events = [user_event("deploy", ltime=ltime) for ltime in (5, 5, 4)]
    leaving = MemberLeaving(SerfMember(member("a"), MemberStatus.LEAVING))
    assert recorded(*events, query_event(7), leaving) == ["event-clock: 5", "query-clock: 7"]
    recorder = SnapshotRecorder()
    assert recorder.advance(1, 1, 1) == b""
    assert recorder.record(member_event(JOIN, "a"), 5) == b"alive: a 127.0.0.1:7946\nclock: 4\n"
    assert recorder.record(member_event(UPDATE, "a"), 6) == b"clock: 5\n"
    assert recorder.advance(6, 3, 9) == b"event-clock: 2\nquery-clock: 8\n"
    assert recorder.advance(6, 3, 9) == b""


def test_a_compacted_file_keeps_a_leave_which_removes_all_members_unless_the_agent_rejoins() -> None:
    recorder = SnapshotRecorder(Restored({"a": A}, {"b": B, "c": B}, clock=3, event_clock=4))
    assert recorder.record(RejoinAbandoned("c"), 1) == b"not-alive: c\n"
    assert recorder.record(RejoinAbandoned("c"), 1) == b""
    members = ["alive: a 127.0.0.1:7946", "# moot failed: b 127.0.0.2:7946"]
    clocks = ["clock: 3", "event-clock: 4", "query-clock: 0"]
    assert recorder.content().decode().splitlines() == [*members, *clocks]
    assert [recorder.leave(), recorder.leave()] == [b"leave\n", b""]
    late = (member_event(JOIN, "d"), user_event("x", ltime=5), RejoinAbandoned("a"))
    assert recorded(*late, recorder=recorder) == []
    assert recorder.content().decode().splitlines() == [*members, *clocks, "leave"]
    assert recorder.advance(10, 11, 12) == b"clock: 9\n"
    assert recorder.content().decode().splitlines() == [*members, *clocks, "leave", "clock: 9"]
    assert read(*members, *clocks, "leave", "clock: 9") == Restored(clock=9)
    assert read(*members, *clocks, "leave", rejoin=True) == Restored({"a": A}, {"b": B}, 3, 4, ignored_leave=True)


def test_a_file_may_grow_to_twice_the_size_of_a_compacted_one() -> None:
    recorder = SnapshotRecorder()
    assert recorder.size_max == 128 * 1024
    recorded(*(member_event(JOIN, f"n{number}") for number in range(1000)), recorder=recorder)
    assert recorder.size_max == 256 * 1000
    recorded(*(member_event(FAILED, f"{'long' * 100}{number}") for number in range(1000)), recorder=recorder)
    assert recorder.size_max >= 2 * len(recorder.content())

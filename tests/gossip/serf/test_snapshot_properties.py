"""Appended lines and a compacted file restore the same state, for any events and file contents."""

from typing import Literal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.gossip.address import Address
from moot.gossip.messages.serf import UserEvent
from moot.gossip.serf.events import Event, MemberChange, MemberEvent, RejoinAbandoned, UserEventReceived
from moot.gossip.serf.snapshot import Restored, SnapshotRecorder, replay
from tests.support.serf import member_event, query_event

names = st.binary(max_size=6).map(lambda raw: raw.decode("utf-8", "surrogateescape")) | st.sampled_from(
    ("a", "b", "a b", " ", "leave", "x 127.0.0.1:1", "x\nalive: forged 127.0.0.1:1", "\n", "alive: a")
)
addresses = st.builds(
    Address,
    st.binary(min_size=4, max_size=4) | st.binary(min_size=16, max_size=16) | st.just(b""),
    st.integers(0, 70000),
)
ltimes = st.integers(0, 20) | st.integers(0, 2**64 - 1)
member_events = st.builds(member_event, st.sampled_from(MemberChange), names, addresses)
user_events = ltimes.map(lambda ltime: UserEventReceived(UserEvent(ltime, "deploy")))
queries = ltimes.map(query_event)
histories = st.lists(
    st.tuples(
        member_events | user_events | queries | st.sampled_from(("tick", "leave", RejoinAbandoned("a"))), ltimes
    ),
    max_size=30,
)
lines = st.sampled_from(
    (
        b"alive: a 127.0.0.1:7946",
        b"not-alive: a",
        b"# moot failed: a 127.0.0.1:7946",
        b"clock: 7",
        b"event-clock: 18446744073709551615",
        b"query-clock: 3",
        b"leave",
        b"#",
        b"coordinate: x",
    )
)
junk = st.binary(max_size=40) | lines | lines.flatmap(lambda line: st.integers(0, len(line)).map(lambda n: line[:n]))
files = st.lists(junk, max_size=20).map(b"\n".join)


def state_of(restored: Restored) -> tuple[object, ...]:
    """The restored members and clocks. Mapped IPv4 counts as IPv4, as in text."""
    members = [{name: str(at) for name, at in table.items()} for table in (restored.alive, restored.failed)]
    return members, restored.clock, restored.event_clock, restored.query_clock


def play(recorder: SnapshotRecorder, history: list[tuple[Event | Literal["tick", "leave"], int]]) -> bytes:
    """The lines of a history; each step comes with a Lamport time."""
    written = []
    for step, time in history:
        match step:
            case "tick":
                written.append(recorder.advance(time, time // 2, time // 3))
            case "leave":
                written.append(recorder.leave())
            case _:
                written.append(recorder.record(step, time))
    recorder.check_invariants()
    return b"".join(written)


@pytest.mark.slow
@given(histories, histories, st.booleans())
def test_compaction_at_any_point_restores_the_same_state(
    before: list[tuple[Event | Literal["tick", "leave"], int]],
    after: list[tuple[Event | Literal["tick", "leave"], int]],
    rejoins: bool,
) -> None:
    recorder = SnapshotRecorder()
    appended = play(recorder, before)
    compacted = recorder.content()
    first = replay([appended], rejoin_after_leave=rejoins)
    assert state_of(replay([compacted], rejoin_after_leave=rejoins)) == state_of(first)
    assert first.warnings == replay([compacted], rejoin_after_leave=rejoins).warnings == []
    recorded = {step.member.name for step, _ in before if isinstance(step, MemberEvent)}
    assert {*first.alive, *first.failed} <= recorded, "a name has injected a line"
    more = play(recorder, after)
    whole = state_of(replay([appended, more], rejoin_after_leave=rejoins))
    assert state_of(replay([compacted, more], rejoin_after_leave=rejoins)) == whole
    assert state_of(replay([recorder.content()], rejoin_after_leave=rejoins)) == whole


@pytest.mark.slow
@given(files, histories)
def test_a_recorder_continues_an_existing_file(
    content: bytes, history: list[tuple[Event | Literal["tick", "leave"], int]]
) -> None:
    restored = replay([content], rejoin_after_leave=False)
    recorder = SnapshotRecorder(restored)
    assert state_of(replay([recorder.content()], rejoin_after_leave=False)) == state_of(restored)
    whole = content[: len(content) - restored.torn_size] + play(recorder, history)
    after = replay([whole], rejoin_after_leave=False)
    assert state_of(after) == state_of(replay([recorder.content()], rejoin_after_leave=False))
    assert after.torn_size == 0


@pytest.mark.slow
@given(files, st.integers(1, 50), st.booleans())
def test_the_chunk_size_does_not_matter(content: bytes, size: int, rejoins: bool) -> None:
    chunks = [content[start : start + size] for start in range(0, len(content), size)]
    assert replay(chunks, rejoin_after_leave=rejoins) == replay([content], rejoin_after_leave=rejoins)

"""Reads the snapshot of a real agent, and writes the same one."""

from moot.gossip.address import Address
from moot.gossip.serf.events import MemberChange, MemberEvent
from moot.gossip.serf.snapshot import FAILED, Restored, SnapshotRecorder, replay
from tests.support.rpc import user_event
from tests.support.serf import member_event, query_event
from tests.support.vectors import load

CONTENT: bytes = load("snapshot")["content"].encode()
NODES = {f"n{number}": Address(bytes((127, 0, 1, number)), 7946) for number in (1, 2, 3)}


def changed(change: MemberChange, name: str) -> MemberEvent:
    return member_event(change, name, NODES[name])


def test_the_snapshot_of_a_real_agent_that_left_is_replayed() -> None:
    alive = {"n1": NODES["n1"], "n3": NODES["n3"]}
    assert replay([CONTENT], rejoin_after_leave=True) == Restored(alive, {}, 6, 3, 4, ignored_leave=True)
    assert replay([CONTENT], rejoin_after_leave=False) == Restored(clock=6)


def test_the_same_events_produce_the_same_lines_except_for_failed_members() -> None:
    recorder = SnapshotRecorder()
    join, failed, leave = MemberChange.JOIN, MemberChange.FAILED, MemberChange.LEAVE
    lines = [
        recorder.record(changed(join, "n1"), 1),
        recorder.record(changed(join, "n2"), 1),
        recorder.record(changed(join, "n3"), 1),
        recorder.advance(2, 1, 1),
        *(recorder.record(user_event("deploy", ltime=ltime), 2) for ltime in (1, 2)),
        *(recorder.record(query_event(ltime), 2) for ltime in (1, 2, 3, 4)),
        recorder.record(user_event("deploy", ltime=3), 2),
        recorder.record(changed(failed, "n3"), 2),
        recorder.record(changed(leave, "n3"), 3),
        recorder.advance(4, 4, 5),
        recorder.advance(5, 4, 5),
        recorder.record(changed(join, "n3"), 6),
        recorder.record(changed(leave, "n2"), 6),
        recorder.leave(),
        recorder.record(changed(leave, "n1"), 6),
        recorder.advance(7, 9, 9),
    ]
    written = b"".join(lines).splitlines(keepends=True)
    assert [line for line in written if line.startswith(FAILED)] == [FAILED + b"n3 127.0.1.3:7946\n"]
    assert b"".join(line for line in written if not line.startswith(FAILED)) == CONTENT

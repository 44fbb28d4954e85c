"""Coalescing reports how each member differs from the last report, and delays and loses no other event."""

from hypothesis import example, given
from hypothesis import strategies as st

from moot.gossip.address import Address
from moot.gossip.messages.member import VERSIONS
from moot.gossip.messages.serf import UserEvent
from moot.gossip.serf.events import PERIOD, Coalescer, MemberChange, MemberEvent, MemberEvents, UserEventReceived
from moot.gossip.serf.members import MemberStatus, SerfMember
from moot.gossip.swim.effects import Timer
from tests.support.serf import SerfDriver, member_event
from tests.support.swim import alive, member

changes = st.builds(member_event, st.sampled_from(MemberChange), st.sampled_from("abc"))
user_events = st.builds(
    lambda *parts: UserEventReceived(UserEvent(*parts)),
    st.integers(1, 4),
    st.sampled_from("xy"),
    st.sampled_from((b"1", b"2")),
    st.booleans(),
)
histories = st.lists(st.tuples(st.floats(0.0, 1.5), changes | user_events), max_size=50)
Delivery = tuple[float, object]


def play(history: list[tuple[float, object]]) -> tuple[list[Delivery], list[Delivery]]:
    """The added and the delivered events with their times, if `flush` is called on time."""
    coalescer = Coalescer()
    now, added, delivered = 0.0, list[Delivery](), list[Delivery]()
    for after, event in (*history, (2 * PERIOD, None)):
        while coalescer.due is not None and coalescer.due <= now + after:
            due = coalescer.due
            delivered += [(due, found) for found in coalescer.flush(due)]
            assert coalescer.due is None or coalescer.due > due
        now += after
        if event is not None:
            added.append((now, event))
            delivered += [(now, found) for found in coalescer.add(now, event)]
            coalescer.check_invariants()
    assert coalescer.close() == []
    return added, delivered


OLDER_VERSIONS = bytes((1, 5, 2, 2, 5, 4))
members = st.builds(
    lambda name, meta, versions, status: SerfMember(member(name, meta=meta, versions=versions), status),
    st.sampled_from("ab"),
    st.sampled_from((b"1", b"2")),
    st.sampled_from((VERSIONS, OLDER_VERSIONS)),
    st.sampled_from((MemberStatus.ALIVE, MemberStatus.LEAVING, MemberStatus.FAILED, MemberStatus.LEFT)),
)
GONE = {MemberStatus.FAILED: MemberChange.FAILED, MemberStatus.LEFT: MemberChange.LEAVE}


def expected(last: SerfMember | None, now: SerfMember) -> MemberChange | None:
    """The event for a member, given its last reported and its current state."""
    if now.status in GONE:
        return None if last and last.status is now.status else GONE[now.status]
    if last is None or last.status in GONE:
        return MemberChange.JOIN
    return None if last.record == now.record else MemberChange.UPDATE


@given(st.lists(st.tuples(st.floats(0.0, 1.5), members), max_size=30))
@example([(1.5, SerfMember(member("a", versions=each), MemberStatus.ALIVE)) for each in (OLDER_VERSIONS, VERSIONS)])
def test_member_events_report_the_difference_from_the_last_report(
    history: list[tuple[float, SerfMember]],
) -> None:
    coalescer = Coalescer()
    now, last, current = 0.0, dict[str, SerfMember](), dict[str, SerfMember]()
    for after, changed in (*history, (2 * PERIOD, None)):
        now += after
        if coalescer.due is not None and coalescer.due <= now:
            reported = [
                (item, event.change)
                for event in coalescer.flush(now)
                if isinstance(event, MemberEvents)
                for item in event.members
            ]
            due = [(item, change) for item in current.values() if (change := expected(last.get(item.name), item))]
            assert sorted(reported, key=str) == sorted(due, key=str)
            last = dict(current)
        if changed is not None:
            before = current.get(changed.name)
            current[changed.name] = changed
            change = expected(before, changed) or MemberChange.UPDATE
            coalescer.add(now, MemberEvent(change, changed))


def apply_change(node: SerfDriver, change: str, name: str) -> None:
    """Send a core the messages of one change. A member that moves has crashed first, unless it is already gone."""
    known = node.serf.swim.members[name]
    if change in ("fails", "moves"):
        node.dies(name)
    if change in ("returns", "moves"):
        at = Address(known.address.ip, known.address.port + 1) if change == "moves" else known.address
        node.serf.swim.member_states.apply_alive(node.now, alive(name, known.incarnation + 1, at=at), vacated=True)
        node.answers(name)
    elif change == "leaves":
        node.leaves(name)
    elif change in ("is forced out", "is pruned"):
        node.leave_intent(name, node.clock(), prune=change == "is pruned")
        node.run(10.0, Timer.SERF_DELAY)


CHANGES = ("fails", "leaves", "returns", "moves", "is forced out", "is pruned")


@given(st.lists(st.tuples(st.floats(0.0, 1.5), st.sampled_from(CHANGES), st.sampled_from("ab")), max_size=12))
@example([(1.5, "moves", "a")])
@example([(1.5, "is pruned", "a"), (0.0, "fails", "a")])
def test_joins_leaves_and_failures_add_up_to_the_live_addresses(history: list[tuple[float, str, str]]) -> None:
    node = SerfDriver()
    node.timers.clear()
    node.alive("a", "b")
    events: list[Delivery] = [(0.0, event) for event in node.take(MemberEvent)]
    for after, change, name in history:
        apply_change(node, change, name)
        events += [(after, None), *((0.0, event) for event in node.take(MemberEvent))]
    live = {listed.address for listed in node.serf.members() if listed.status not in GONE and listed.name != "me"}
    one_by_one: list[Delivery] = [(PERIOD, event) for _, event in events]
    for timing in (events, one_by_one):
        backends: set[Address] = set()
        for _, batch in play(timing)[1]:
            assert isinstance(batch, MemberEvents)
            addresses = {changed.address for changed in batch.members}
            if batch.change is MemberChange.JOIN:
                backends |= addresses
            elif batch.change in GONE.values():
                backends -= addresses
        assert backends == live


@given(histories)
def test_user_events_are_delivered_once_within_the_period_unless_superseded(history: list[Delivery]) -> None:
    added, delivered = play(history)
    events = [event.event for _, event in added if isinstance(event, UserEventReceived)]
    pending = {id(event): (at, event.event) for at, event in added if isinstance(event, UserEventReceived)}
    for at, output in delivered:
        if isinstance(output, UserEventReceived):
            assert at - pending.pop(id(output))[0] <= PERIOD + 1e-9
    for _, dropped in pending.values():
        assert dropped.coalesce
        assert any(event.name == dropped.name and event.ltime > dropped.ltime for event in events)

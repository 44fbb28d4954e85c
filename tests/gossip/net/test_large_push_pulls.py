"""Push/pulls with more members than any pool has do not delay other work, and stay readable."""

import pytest

from moot.gossip.address import Address
from moot.gossip.config import WireConfig
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.serf import SerfPushPull, UserEvent
from moot.gossip.messages.swim import Alive, Dead, PushPull
from moot.gossip.net.streams import MEMORY_MAX
from moot.gossip.serf.members import MemberStatus
from moot.gossip.serf.membership import TIMES_MAX
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.members import MemberTable, NameIndex
from moot.gossip.swim.push_pull import MERGE_MAX, REGOSSIP_MAX
from moot.gossip.wire.stream import StreamReader, frame
from tests.support.counting import calls_in
from tests.support.serf import SerfDriver, push_pull
from tests.support.swim import SwimDriver, member

MANY = [member(f"m{number}") for number in range(3 * MERGE_MAX)]


def test_many_new_members_are_merged_in_several_steps() -> None:
    node = SerfDriver()
    node.sync(push_pull(), MANY)
    assert len(node.serf.members()) == MERGE_MAX + 1
    node.sync(push_pull(), MANY)  # contains some of those that wait
    assert len(node.serf.members()) == 2 * MERGE_MAX + 1
    node.run(0.1, Timer.MERGE)
    assert len(node.serf.members()) == 3 * MERGE_MAX + 1
    assert not node.timers


def test_many_lamport_times_are_merged_in_several_steps() -> None:
    node = SerfDriver()
    names = [f"m{number}" for number in range(TIMES_MAX + 1)]
    for name in names:
        node.alive(name)
    node.sync(push_pull(dict.fromkeys(names, 9)))
    assert sum(node.ltime(name) == 9 for name in names) == TIMES_MAX
    node.run(0.1, Timer.SERF_DELAY)
    assert all(node.ltime(name) == 9 for name in names)


def test_a_new_member_gossips_only_a_small_table_back_to_its_pool() -> None:
    small = SerfDriver()
    small.sync(push_pull(), MANY[:REGOSSIP_MAX])
    assert small.serf.stats().swim_queue >= REGOSSIP_MAX

    large = SerfDriver()
    before = large.serf.stats().swim_queue
    large.sync(push_pull(), MANY)
    large.sync(push_pull(), MANY)  # from a second peer, while batches are waiting
    large.run(0.1, Timer.MERGE)
    assert large.serf.stats().swim_queue == before
    large.sync(push_pull(), [*MANY, member("later")])
    assert large.serf.stats().swim_queue == before + 1


@pytest.mark.slow
def test_unknown_names_cost_little_and_the_others_are_merged() -> None:
    node = SerfDriver()
    node.in_status("failed", MemberStatus.FAILED)
    node.alive("there")
    names = [f"n{number}" for number in range(400_000)]
    state = push_pull({**dict.fromkeys(names, 9), "there": 9}, left=[*names, "failed", "failed"])
    assert calls_in(lambda: node.sync(state)) < len(names) / 2
    assert node.status("failed") is MemberStatus.LEFT
    assert node.ltime("there") == 9


def test_members_that_left_long_ago_do_not_delay_others() -> None:
    """Old agents list all members that ever left in every push/pull."""
    node = SerfDriver()
    left = [member(f"gone{number}", 1, SwimStatus.LEFT) for number in range(2 * MERGE_MAX)]
    node.sync(push_pull(), [*left, member("b")], join=True)
    assert node.status("b") is MemberStatus.ALIVE
    assert all(timer.kind is not Timer.MERGE for timer in node.timers)


def test_a_member_that_left_is_merged_after_many_others() -> None:
    node = SerfDriver("b")
    node.sync(push_pull({"b": 4}, left=["b"]), [*MANY[: 2 * MERGE_MAX], member("b", 1, SwimStatus.LEFT)])
    node.run(0.1, Timer.MERGE)
    assert node.status("b") is MemberStatus.LEFT
    assert len(node.serf.members()) == 2 * MERGE_MAX + 2


def test_a_prune_is_not_repeated_while_its_member_waits_to_be_merged() -> None:
    node = SerfDriver()
    node.in_status("b", MemberStatus.FAILED)
    node.leave_intent("b", 9, prune=True)
    node.gossip_all()
    node.serf.swim.members.drop("b")
    node.sync(push_pull({"b": 0}), [*MANY[:MERGE_MAX], member("b")])
    assert node.gossip() == []


def test_simulated_tables_are_merged_in_as_few_steps_as_real_ones() -> None:
    """The simulator shares records, which are compared by identity, but each view has its own dead members."""
    name_index = NameIndex(shared=True)
    table = MemberTable(name_index)
    node = SwimDriver(name_index=name_index)
    for other in MANY[: MERGE_MAX + 1]:
        node.swim.members.put(0.0, member(other.name, 1, SwimStatus.DEAD))
        table.put(0.0, member(other.name, 1, SwimStatus.DEAD))
    node.request(PushPull(False, table.snapshot()))
    assert all(timer.kind is not Timer.MERGE for timer in node.timers)


@pytest.mark.slow
def test_a_peer_can_read_the_push_pull_of_an_agent_at_all_its_limits() -> None:
    wire, address = WireConfig(), Address(bytes(16), 65535)
    node = SerfDriver()
    # long names without meta take most space in Serf's state, those with meta in SWIM's
    for wave, meta in ((0, 0), (1, 512), (2, 512), (3, 0)):
        for number in range(wave * 8000, (wave + 1) * 8000):
            claim = Member(f"{number:01000}", address, 2**32 - 2, SwimStatus.ALIVE, bytes(meta))
            node.receive(Alive(claim))
            if wave < 3:
                node.receive(Dead(claim.incarnation, claim.name, "other"))
                node.leave_intent(claim.name, 2**33)
    for ltime in range(600):
        node.receive_serf(UserEvent(2**33 + ltime, "flood", bytes(9200)))
    sent = node.sync(SerfPushPull(1, {}, [], 1, [], 1), join=True)
    assert isinstance(sent, PushPull)
    data = frame(sent, wire, None, dialer=False)
    assert len(data) > 18 * 2**20
    reader = StreamReader(wire, None, expect_label=False)
    received, memory_used = None, 0
    for start in range(0, len(data), 65536):
        received = reader.feed(data[start : start + 65536])
        memory_used = max(memory_used, reader.memory_used)
    assert memory_used < MEMORY_MAX
    assert reader.errors == []
    assert isinstance(received, PushPull)
    assert isinstance(sent.state, SerfPushPull)
    assert isinstance(received.state, SerfPushPull)
    assert received.state.status_ltimes == sent.state.status_ltimes
    assert received.state.left_members == sent.state.left_members
    events = [[slot and list(slot.events) for slot in state.events] for state in (sent.state, received.state)]
    assert events[0] == events[1]

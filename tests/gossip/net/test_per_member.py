"""Values that are derived from each member."""

from unittest.mock import Mock

import trio

from moot.gossip.net.per_member import BATCH_SIZE, PerMember
from moot.gossip.serf.members import MemberStatus, SerfMember
from tests.support.swim import member


def node_with(count: int) -> Mock:
    members = [SerfMember(member(f"m{number}"), MemberStatus.ALIVE) for number in range(count)]
    return Mock(members=Mock(return_value=members), members_version=1)


def test_only_members_that_have_changed_are_derived_again() -> None:
    node = node_with(3)
    derive = Mock(side_effect=lambda member: f"{member.name} {member.status.value}")
    rows = PerMember(node, derive)
    assert rows.values() == ["m0 alive", "m1 alive", "m2 alive"]
    first, second, _ = node.members()
    node.members.return_value = [first, SerfMember(second.record, MemberStatus.FAILED)]
    node.members_version += 1
    assert rows.values() == ["m0 alive", "m1 failed"]
    assert derive.call_count == 4


async def test_other_tasks_run_while_many_values_are_prepared() -> None:
    derive = Mock()
    rows = PerMember(node_with(10 * BATCH_SIZE), derive)
    counts = {0}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(rows.prepare)
        nursery.start_soon(rows.prepare)
        while nursery.child_tasks:
            counts.add(derive.call_count)
            await trio.lowlevel.checkpoint()
    assert len(counts) > 5
    assert len(rows.values()) == derive.call_count == 10 * BATCH_SIZE

"""Values that are derived from each member."""

from unittest.mock import Mock

import pytest
import trio

from moot.gossip.net.per_member import BATCH_SIZE, PASSES_MAX, PerMember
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


@pytest.mark.parametrize("failures", [1, PASSES_MAX], ids=["once", "during every pass"])
async def test_members_that_fail_while_the_values_are_prepared_are_listed_as_failed(failures: int) -> None:
    node = node_with(10)
    to_fail = node.members()[:failures]

    def status_of(member: SerfMember) -> MemberStatus:
        """Fail one more member in each pass, just after the pass has read the list."""
        if to_fail and (member.name == "m9" or member.status is MemberStatus.FAILED):
            failed = SerfMember(to_fail.pop().record, MemberStatus.FAILED)
            node.members.return_value = [failed if old.name == failed.name else old for old in node.members()]
            node.members_version += 1
        return member.status

    rows = PerMember(node, status_of)
    await rows.prepare()
    assert rows.values() == [MemberStatus.FAILED] * failures + [MemberStatus.ALIVE] * (10 - failures)

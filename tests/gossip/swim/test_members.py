"""The member table, its shared pages, the ring and the probe order."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from moot.gossip.address import MAPPED_IPV4, Address
from moot.gossip.config import SerfConfig
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.serf.members import MemberStatus, SerfMember, SerfTable
from moot.gossip.sim import VirtualPool
from moot.gossip.swim.members import PAGE, TABLE_BYTES_MAX, MemberTable, NameIndex, Pages, ProbeOrder
from moot.gossip.swim.push_pull import versions_conflict
from tests.support.swim import address, member

WITHOUT_CRC = bytes((1, 4, 2, 2, 5, 5))
Puts = list[tuple[int, int | None]]
PUTS = st.lists(st.tuples(st.integers(0, 3 * PAGE), st.none() | st.integers(0, 5)), max_size=40)


def table_of(*names: str, index: NameIndex | None = None) -> MemberTable:
    table = MemberTable(index or NameIndex())
    for name in names:
        table.put(0.0, member(name))
    return table


@pytest.mark.slow
@given(PUTS, PUTS, PUTS)
def test_copies_of_pages_are_independent_and_report_their_differences(
    before: Puts, first_puts: Puts, second_puts: Puts
) -> None:
    first: Pages[int] = Pages()
    for row, item in before:
        first.put(row, item)
    second = first.copy()
    first_model, second_model = dict(before), dict(before)
    for row, item in first_puts:
        first.put(row, item)
        first_model[row] = item
    for row, item in second_puts:
        second.put(row, item)
        second_model[row] = item
    for pages, model in ((first, first_model), (second, second_model)):
        assert list(pages) == [model[row] for row in sorted(model) if model[row] is not None]
        assert all(pages.get(row) == model.get(row) for row in range(4 * PAGE))
    differing = [
        first_model[row]
        for row in sorted(first_model)
        if first_model[row] is not None and first_model[row] != second_model.get(row)
    ]
    assert list(first.differing(second)) == differing


def test_a_copied_table_is_independent_and_rows_are_reused_when_no_table_needs_them() -> None:
    index = NameIndex(shared=True)
    copy, original = table_of("b", index=index), table_of(*"abc", index=index)
    original.copy_to([copy])
    copy.put(1.0, member("b", 2, SwimStatus.DEAD))
    copy.drop("c")
    assert list(original) == [member(name) for name in "bac"]
    assert (len(copy), copy.live_count, copy.gone_at) == (2, 1, {"b": 1.0})
    assert original.differing(copy.snapshot()) == [member("b", 2, SwimStatus.DEAD)]
    assert copy.differing(original.snapshot()) == [member("b"), member("c")]
    assert index.rows["c"] == 2
    original.drop("c")
    copy.put(0.0, member("d"))
    assert (index.rows, original.get("d")) == ({"b": 0, "a": 1, "d": 2}, None)
    assert table_of(index=index).get("b") is None


def test_a_copy_replaces_the_members_and_the_totals_of_a_table() -> None:
    index = NameIndex(shared=True)
    copy, original = table_of("replaced", index=index), table_of(index=index)
    original.put(7.0, member("old", 1, SwimStatus.DEAD, versions=WITHOUT_CRC))
    original.copy_to([copy])
    copy.check_invariants()
    assert list(index.rows) == ["old"]
    with pytest.raises(KeyError):
        copy["replaced"]


@pytest.mark.parametrize(("shared", "dropped", "rows"), [(False, 79, 1), (False, 40, 80), (True, 79, 80)])
def test_a_table_is_compacted_only_if_it_is_mostly_empty_and_has_its_own_index(
    shared: bool, dropped: int, rows: int
) -> None:
    names = [str(number) for number in range(80)]
    table = table_of(*names, index=NameIndex(shared=shared))
    for name in names[:dropped]:
        table.drop(name)
    table.compact()
    assert (table.rows.length, list(table)) == (rows, [member(name) for name in names[dropped:]])


def test_a_table_has_room_for_80_000_typical_members() -> None:
    table = table_of()
    table.put(0.0, member("ip-10-20-30-40.ec2.internal", meta=bytes(50)))
    assert 80_000 * table.wire_bytes <= TABLE_BYTES_MAX


def test_an_address_matches_in_its_ipv6_form_but_not_with_another_port() -> None:
    table, old = table_of(), member("old", at=address(2), versions=WITHOUT_CRC)
    table.put(0.0, old)
    mapped, other = Address(MAPPED_IPV4 + old.address.ip, 7946), address(2, 7947)
    assert (table.find("old", mapped), table.accepts_crc(mapped)) == (old, False)
    assert (table.find("old", other), table.accepts_crc(other)) == (None, True)


def test_a_snapshot_keeps_the_members_that_have_versions() -> None:
    table = MemberTable(NameIndex())
    for name, versions in (("a", member("a").versions), ("b", b"\1"), ("c", bytes((1, 5, 9, 2, 5, 5)))):
        table.put(0.0, member(name, versions=versions))
    snapshot = table.snapshot()
    table.drop("a")
    assert [known.name for known in snapshot] == ["a", "c"]
    assert len(snapshot) == 2
    assert table_of().differing(snapshot) == list(snapshot)
    assert versions_conflict(snapshot, snapshot) == versions_conflict(list(snapshot), list(snapshot)) is not None


@pytest.mark.parametrize(("put", "is_equal"), [(member("a"), True), (member("a", 2), False), (member("b"), False)])
def test_snapshots_are_equal_until_the_table_changes(put: Member, is_equal: bool) -> None:
    table = table_of("a")
    before = table.snapshot()
    table.put(0.0, put)
    assert (table.snapshot() == before) is is_equal


def test_a_snapshot_of_lamport_times_does_not_change_when_rows_are_reused() -> None:
    name_index = NameIndex(shared=True)
    table = SerfTable(name_index)
    for ltime, name in enumerate("ab", 3):
        table.put(SerfMember(member(name), MemberStatus.ALIVE, ltime))
    sent = table.ltimes()
    table.remove("a")
    table.put(SerfMember(member("c"), MemberStatus.ALIVE, 9))
    assert sent == {"a": 3, "b": 4}
    assert list(sent) == ["a", "b"]
    assert "c" not in sent
    assert sent["a"] == 3
    assert list(table.newer(sent, 10)) == [("a", 3)]


@pytest.mark.parametrize(("serf", "gone"), [(SerfConfig(), "failed"), (None, "dead")])
def test_a_pool_with_copied_tables_detects_a_crash(serf: SerfConfig | None, gone: str) -> None:
    cluster = VirtualPool(70, serf=serf)
    cluster.boot_converged()
    assert cluster.converged()
    cluster.crash("n03")
    cluster.run_until(lambda: cluster.all_see({"n03": gone}), 60)
    for host in cluster.hosts.values():
        host.core.check_invariants()


def test_random_choices_are_distinct_and_find_the_only_candidate_of_a_small_table() -> None:
    small, large = table_of(*"abcdefg"), table_of(*map(str, range(500)))
    for seed in range(200):
        assert small.choose(Random(seed), 3, lambda peer: peer.name == "d") == [member("d")]
        assert len(set(large.choose(Random(seed), 4, lambda peer: peer.name != "7"))) == 4


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from("abcde"), st.sampled_from([*SwimStatus, None])), max_size=40))
def test_counts_follow_the_rows(changes: list[tuple[str, SwimStatus | None]]) -> None:
    table = MemberTable(NameIndex())
    model: dict[str, SwimStatus] = {}
    for at, (name, status) in enumerate(changes):
        if status is None:
            if name in model:
                table.drop(name)
                del model[name]
        else:
            table.put(float(at), member(name, status=status))
            model[name] = status
        assert {m.name: m.status for m in table} == model
        assert len(table) == len(model)
        assert table.live_count == sum(status <= SwimStatus.SUSPECT for status in model.values())
        assert set(table.gone_at) == {name for name, status in model.items() if status > SwimStatus.SUSPECT}


@given(st.integers(0, 60), st.integers(0, 20), st.integers(0, 59), st.integers())
def test_a_pass_draws_each_row_once_even_if_added_later(rows: int, more: int, when: int, seed: int) -> None:
    order, rng = ProbeOrder(), Random(seed)
    for _ in range(2):
        drawn = []
        count = rows
        while (row := order.next(rng, count)) is not None:
            drawn.append(row)
            if len(drawn) == when:
                count = rows + more
        assert sorted(drawn) == list(range(count))


def test_the_ring_is_the_same_in_all_tables_and_contains_all_members() -> None:
    names = [f"server-{number}" for number in range(40)]
    forward, backward = table_of(*names), table_of(*reversed(names))
    assert [forward.after(name, 1) for name in names] == [backward.after(name, 1) for name in names]
    assert {forward.after(name, 1) for name in names} == set(forward)


def test_the_ring_skips_dead_and_removed_members() -> None:
    table = table_of(*"abcde")
    (first, second) = (table.after("a", number) for number in (1, 2))
    assert first is not None
    assert second is not None
    table.put(1.0, replace(first, status=SwimStatus.DEAD, incarnation=1))
    assert table.after("a", 1) is second
    table.drop(second.name)
    assert table.after("a", 1) not in (first, second, None)
    assert table.after("a", 3) is None


def test_the_ring_contains_new_returned_and_suspect_members_once() -> None:
    table = table_of("a", "b")
    assert table.after("a", 1) == member("b")
    table.drop("b")
    added = (member("b", 2), member("c", 1, SwimStatus.SUSPECT))
    for each in added:
        table.put(1.0, each)
    assert {table.after("a", 1), table.after("a", 2)} == set(added)
    assert table.after("a", 3) is None

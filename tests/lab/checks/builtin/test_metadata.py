"""`convergence` and the goals require an entry that is alive to have the member's own tags and versions."""

from collections.abc import Iterable, Sequence

import pytest
from msgspec.structs import replace

from moot.lab.checks.verdicts import Outcome
from moot.lab.history.history import History, decode_record, encode_record
from moot.lab.history.metadata import Metadata
from moot.lab.history.records import Command, FaultBegan, Introduced, Listing, Record, Seen
from moot.lab.language.goals import Agreed, PoolCount
from moot.lab.language.operations import Custom, Partition, Request, SendEvent, SendQuery, Tag
from tests.support.runs import (
    NAMES,
    POLLED,
    at_the_end,
    crash,
    fault,
    history,
    outcome,
    pause,
    saw,
    started,
    symptoms,
    verdict,
    with_capabilities,
)

VERSIONS = (1, 5, 2, 2, 5, 5)
OLD_VERSIONS = (1, 5, 2, 2, 5, 4)
BLUE = Tag(("c",), (("color", "blue"),))
WRITE = Custom("write", by=("c",))


def lists(at: float, observers: str, color: str, versions: Sequence[int] = VERSIONS) -> list[Seen]:
    """These observers list c as alive, with a tag."""
    return [saw(at, each, "c", "alive", metadata=Metadata.of({"color": color}, versions)) for each in observers]


def run_of(*parts: Record | Iterable[Record], end: float = 100.0) -> History:
    return history(lists(2, "abc", "red"), *parts, end=end)


def turns_blue(at: float) -> list[Record]:
    return [*lists(at, "c", "blue"), Command(at, BLUE)]


def counting(observers: str, *, lag: float = 0.0, until: int = 100) -> list[Seen]:
    """These observers list c with another tag each second."""
    return [seen for second in range(10, until) for seen in lists(second + lag, observers, str(second))]


def is_agreed(run: History) -> bool:
    goals = at_the_end(run)
    assert goals.is_reached(Agreed()) == goals.is_reached(PoolCount(1))
    return goals.is_reached(Agreed())


def test_a_history_has_a_digest_of_the_tags_and_never_the_tags() -> None:
    metadata = Metadata.of({"password": "hunter2"}, VERSIONS)
    for record in (saw(1, "a", "c", "alive", metadata=metadata), Introduced(1, {"c": "c:1"}, {"c": metadata})):
        line = encode_record(record)
        assert "hunter2" not in line
        assert decode_record(line) == record


def test_the_digest_ignores_order_and_what_json_cannot_carry() -> None:
    assert Metadata.of({"a": "\udcfe", "b": ""}) == Metadata.of({"b": "", "a": "\N{REPLACEMENT CHARACTER}"})
    assert len({Metadata.of(tags) for tags in ({}, {"a": ""}, {"a": "b"}, {"ab": ""}, {"b": "a"})}) == 5


def test_stale_tags_fail_and_name_the_change() -> None:
    run = run_of(turns_blue(10), lists(11, "a", "blue"))
    (evidence,) = verdict(run, "convergence").evidence
    assert evidence.text == "b listed c with stale tags for at least 90s after `tag c color=blue` (limit: 60s)"
    assert [each.text for each in at_the_end(run).obstacles(Agreed())] == ["b lists c with stale tags"]
    assert not is_agreed(run)


def test_stale_versions_fail_and_name_the_restart() -> None:
    others = [saw(11, "c", each, "alive") for each in "ab"]
    run = run_of(crash(10, "c"), started(11, "c"), others, lists(11, "ac", "red", OLD_VERSIONS))
    (evidence,) = verdict(run, "convergence").evidence
    assert evidence.text.startswith("b listed c with stale versions for at least 89s after the start of c")


@pytest.mark.parametrize(("heard_at", "expected"), [(69, Outcome.PASSED), (71, Outcome.FAILED)])
def test_a_difference_gets_its_own_time(heard_at: float, expected: Outcome) -> None:
    run = run_of(turns_blue(10), lists(heard_at, "ab", "blue"))
    assert outcome(run, "convergence") is expected
    assert is_agreed(run)


def test_the_run_continues_for_an_open_difference() -> None:
    assert verdict(run_of(turns_blue(90)), "convergence").decided_at == 150


def test_a_tag_gives_a_wrong_status_no_more_time() -> None:
    run = run_of(saw(10, "a", "b", "failed"), turns_blue(50), lists(51, "ab", "blue"))
    assert symptoms(run, "convergence") == ["a b running-as-failed"]


def test_an_entry_that_goes_back_to_old_tags_fails() -> None:
    run = run_of(turns_blue(10), lists(11, "ab", "blue"), lists(20, "a", "red"))
    (evidence,) = verdict(run, "convergence").evidence
    assert "80s after the difference arose, following `tag c color=blue`" in evidence.text


@pytest.mark.parametrize(
    "records",
    [
        pytest.param([saw(10, "a", "c", "alive")], id="an entry without tags"),
        pytest.param([*lists(10, "c", "blue"), saw(11, "c", "c", "alive")], id="an own entry without tags"),
        pytest.param(lists(10, "a", "red", versions=()), id="an entry without versions"),
        pytest.param([started(5, "c~2", member="c"), *lists(10, "c", "blue")], id="a clone"),
        pytest.param([*lists(10, "c", "blue"), Listing(11, "c", is_readable=False)], id="an unreadable own list"),
    ],
)
def test_nothing_is_judged_if_either_entry_is_unknown(records: list[Record]) -> None:
    run = run_of(records)
    assert not [each for each in symptoms(run, "convergence") if "stale" in each]
    state = at_the_end(run).state
    assert not list(state.stale_entries(state.views))


def test_a_difference_counts_again_once_the_own_list_is_readable() -> None:
    gap = [Listing(11, "c", is_readable=False), Listing(30, "c", is_readable=True)]
    assert not symptoms(run_of(turns_blue(10), gap, lists(85, "ab", "blue")), "convergence")
    assert symptoms(run_of(turns_blue(10), gap, lists(85, "a", "blue")), "convergence") == [
        "b c running-as-stale-tags"
    ]


@pytest.mark.parametrize("trouble", [pause(5, 80, "b"), fault(5, 80, "partition b a,c"), fault(5, 80, "loss 50%")])
def test_the_exemptions_are_those_of_a_status_and_end(trouble: list[Record]) -> None:
    changed = [*trouble, *turns_blue(10), *lists(11, "a", "blue")]
    assert verdict(run_of(changed, lists(130, "b", "blue"), end=200), "convergence", lenient=True)
    assert symptoms(run_of(changed, end=200), "convergence", lenient=True) == ["b c running-as-stale-tags"]


def test_each_pool_agrees_only_on_its_own_members() -> None:
    apart = [saw(15, one, other, "failed") for one, other in ("ab", "cb", "ba", "bc")]
    split = [FaultBegan(5, Partition((("b",), ("a", "c")))), *apart, *turns_blue(20)]
    assert not at_the_end(run_of(split)).is_reached(PoolCount(2))
    assert at_the_end(run_of(split, lists(21, "a", "blue"))).is_reached(PoolCount(2))


def test_nothing_waits_for_tags_that_keep_changing() -> None:
    run = run_of(counting("c"), counting("ab", lag=1.5, until=98))
    assert verdict(run, "convergence")
    assert is_agreed(run)


def test_an_entry_that_stands_still_fails_although_the_tags_keep_changing() -> None:
    run = run_of(counting("c"), counting("a", lag=1.5, until=98), counting("b", lag=1.5, until=20))
    (evidence,) = verdict(run, "convergence").evidence
    assert evidence.text.startswith("b listed c with stale tags")
    assert "a change by c itself" in evidence.text
    assert not is_agreed(run)


def test_an_entry_must_have_kept_up_since_the_last_operation() -> None:
    run = run_of(counting("c"), counting("ab", lag=1.5, until=90), Command(95, Partition((("a",), ("b", "c")))))
    assert not is_agreed(run)


def test_the_labs_own_changes_are_awaited_however_many_they_are() -> None:
    changes = [seen for at in (90, 92, 94) for seen in lists(at, "c", str(at))]
    run = run_of(changes, [Command(seen.at, BLUE) for seen in changes], lists(95, "ab", "92"))
    assert verdict(run, "convergence").decided_at is not None
    assert not is_agreed(run)


@pytest.mark.parametrize(
    "request_", [WRITE, SendEvent("deploy", by=("c",)), SendQuery("load", by=("c",))], ids=lambda each: each.verb
)
def test_a_workload_does_not_keep_an_entry_from_keeping_up(request_: Request) -> None:
    workload = [Command(second + 0.9, request_) for second in range(10, 100)]
    run = run_of(counting("c"), counting("ab", lag=1.5, until=98), workload)
    assert verdict(run, "convergence")
    assert is_agreed(run)


@pytest.mark.parametrize(("updated_until", "has_kept_up"), [(88, False), (98, True)])
def test_an_entry_must_have_kept_up_since_a_call_that_disturbs(updated_until: int, has_kept_up: bool) -> None:
    calls = [Command(5, WRITE), Command(90, WRITE)]
    run = run_of(counting("c"), counting("ab", lag=1.5, until=updated_until), calls)
    assert is_agreed(run)
    run = with_capabilities(run, replace(POLLED, disturbing=(WRITE.name,)))
    assert bool(verdict(run, "convergence")) is has_kept_up
    assert is_agreed(run) is has_kept_up


def test_goals_wait_until_polled_lists_have_been_read_after_a_tag() -> None:
    def ending_at(end: float) -> History:
        return with_capabilities(run_of(Command(99, BLUE), end=end), POLLED)

    assert not is_agreed(ending_at(99.9))
    assert is_agreed(ending_at(99 + 2 * POLLED.interval))


def test_neither_goals_nor_the_check_wait_for_a_call() -> None:
    run = with_capabilities(run_of(Command(100, WRITE)), POLLED)
    assert verdict(run, "convergence")
    assert is_agreed(run)


def test_a_list_that_needs_a_majority_may_keep_old_tags_without_one() -> None:
    down = [crash(5, "a"), crash(5, "d"), *turns_blue(10), *lists(2, "abcd", "red")]
    names = (*NAMES, "d")
    run = with_capabilities(history(down, names=names), replace(POLLED, needs_majority=True), names)
    state = at_the_end(run).state
    assert not list(state.stale_entries(state.views))
    assert not symptoms(run, "convergence")


def test_an_introduced_entry_is_judged_too() -> None:
    red = Metadata.of({"color": "red"}, VERSIONS)
    introduced = Introduced(1, {name: f"{name}:1" for name in NAMES}, dict.fromkeys(NAMES, red))
    run = run_of(introduced, turns_blue(10), lists(11, "a", "blue"))
    run = replace(
        run, records=[each for each in run.records if not (isinstance(each, Seen) and each.observer == "b")]
    )
    assert symptoms(run, "convergence") == ["b c running-as-stale-tags"]

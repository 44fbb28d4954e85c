"""While a fault lasts, a member that an observer cannot hear must be gone from its view."""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from moot.lab.checks.judge import judge
from moot.lab.checks.results import RunOutcome
from moot.lab.history.history import History
from moot.lab.history.records import Ended, Overload, Record, Sockets
from moot.lab.language.scenario import Expect
from moot.lab.runs import library
from moot.lab.runs.simulated import run
from tests.support.runs import (
    POLLED,
    crash,
    fault,
    history,
    outcome,
    pause,
    saw,
    symptoms,
    verdict,
    with_capabilities,
)
from tests.support.simulated import do, scenario_of

pytestmark = pytest.mark.slow
FIVE = "abcde"


def all_see(at: float, observers: Sequence[str], members: Sequence[str], status: str) -> list[Record]:
    return [saw(at, observer, member, status) for observer in observers for member in members]


def partitioned(*more: Sequence[Record], majority_at: float = 20, minority_at: float = 40) -> History:
    """A partition from 10 s to 500 s, which the two sides notice at these times."""
    noticed = [*all_see(majority_at, "cde", "ab", "failed"), *all_see(minority_at, "ab", "cde", "failed")]
    healed = all_see(501, FIVE, FIVE, "alive")
    return history(fault(10, 500, "partition a,b c,d,e"), noticed, healed, *more, names=FIVE, end=600)


def test_a_minority_has_its_own_deadline_which_within_can_only_extend() -> None:
    assert outcome(partitioned(minority_at=155), "convergence", within=5) == "passed"
    assert "a c unreachable-as-alive" in symptoms(partitioned(minority_at=165), "convergence", within=5)
    assert outcome(partitioned(minority_at=165), "convergence", within=200) == "passed"


def test_noise_that_comes_and_goes_does_not_start_the_time_again() -> None:
    noise = [record for at in range(20, 400, 100) for record in fault(at, at + 50, "loss 1%")]
    assert outcome(partitioned(noise, minority_at=300), "convergence", lenient=True) == "failed"


def test_pauses_on_the_other_side_do_not_start_the_time_again() -> None:
    pauses = [*pause(100, 102, "e"), *pause(200, 202, "e")]
    assert outcome(partitioned(pauses, minority_at=300), "convergence") == "failed"


def test_a_run_waits_for_the_deadline_only_until_its_timeout() -> None:
    lasting = history(fault(10, 999, "partition a,b c,d,e")[0], all_see(20, "cde", "ab", "failed"), names=FIVE)
    assert judge(scenario_of(), lasting, lambda _: ()).undecided == (("convergence", 160.0),)
    lasting.records[-1] = Ended(100.0, is_cut_short=True)
    result = judge(scenario_of(), lasting, lambda _: ())
    assert result.as_expected
    assert "a listed c as alive, although c was unreachable" in result.unchecked_end


def test_a_list_that_needs_a_majority_may_stay_as_it_is() -> None:
    frozen = with_capabilities(partitioned(minority_at=499), replace(POLLED, needs_majority=True), FIVE)
    assert outcome(frozen, "convergence") == "passed"


def test_a_member_is_heard_through_its_peers() -> None:
    assert outcome(history(fault(10, 500, "cut a<>b"), end=600), "convergence") == "passed"


@pytest.mark.parametrize(
    ("trouble", "seconds"), [("loss 1%", 150), ("loss 90%", 1305), ("cut m1", 1305), ("delay 10s", 1325)]
)
def test_noise_extends_the_deadline_as_far_as_isolation_does(trouble: str, seconds: float) -> None:
    dead, observer, *others = names = [f"m{number}" for number in range(30)]
    noticed = all_see(11, others, [dead, observer], "failed")
    blind = history(fault(10, 2000, trouble), crash(10, dead), noticed, names=names, end=2001)
    assert verdict(blind, "convergence", lenient=True).evidence[0].at == pytest.approx(10 + seconds, rel=0.01)


def test_only_an_excused_return_starts_the_time_again() -> None:
    noise = fault(5, 500, "loss 1%")
    back: list[Record] = [saw(150, "a", "c", "alive"), saw(250, "a", "c", "failed")]
    again: list[Record] = [saw(290, "a", "c", "alive"), saw(310, "a", "c", "failed")]
    assert outcome(partitioned(noise, back), "convergence", lenient=True) == "passed"
    assert outcome(partitioned(back), "convergence", lenient=True) == "failed"
    assert outcome(partitioned(noise, back, again), "convergence", lenient=True) == "failed"


@pytest.mark.parametrize("lenient", [False, True])
def test_detection_judges_only_the_larger_side(lenient: bool) -> None:
    assert verdict(partitioned(), "detection", within=15, lenient=lenient).metrics["last"] == 10
    late = symptoms(partitioned(majority_at=30), "detection", within=15, lenient=lenient)
    assert {symptom.split()[0] for symptom in late} == set("cde")


@pytest.mark.parametrize(("cut_until", "is_judged"), [(69, True), (71, False), (150, False)])
def test_the_default_detection_skips_a_partition_soon_after_another_cut(cut_until: float, is_judged: bool) -> None:
    def blind(until: float) -> History:
        healed = all_see(until + 1, FIVE, FIVE, "alive")
        return history(
            fault(60, cut_until, "cut c<>d"), fault(100, until, "partition a,b"), healed, names=FIVE, end=400
        )

    assert outcome(blind(200), "detection") == "failed"
    assert (outcome(blind(200), "detection", lenient=True) == "failed") is is_judged
    assert outcome(blind(260), "convergence", lenient=True) == "failed"


def test_a_healthy_pool_passes_a_partition_that_changes() -> None:
    """4 reaches 1-3 after they have dropped 5-7. It must suspect those alone, and Lifeguard has slowed it."""
    steps = do("partition 1-3 4 5-7", after=2), do("partition 1-4", after=14), do("heal", after=53)
    scenario = scenario_of(*steps, size=7, profile="lan")
    assert run(scenario, 53).as_expected
    named = replace(scenario, expects=(Expect(check="detection"),))
    assert run(named, 53).outcome is RunOutcome.FAILED, "choose a seed with which that takes more than 45 s"


@pytest.mark.parametrize("name", ["firewall-reload", "old-claims"])
def test_a_fault_that_is_meant_to_be_brief_gets_no_advice(name: str) -> None:
    assert "make it longer" not in run(library.scenario(name), 1).unchecked_end


@pytest.mark.parametrize(
    ("names", "split", "advice"),
    [
        ("abcd", "partition a,b", "fewer than half"),
        ("ab", "partition a", "fewer than half"),
        (FIVE, "partition a,b", "for longer"),
    ],
)
def test_a_longer_split_is_suggested_only_if_one_side_is_larger(names: str, split: str, advice: str) -> None:
    assert advice in verdict(history(fault(10, 12, split), names=names), "detection").summary


def test_the_larger_side_gains_time_from_a_return_only_if_late_news_explains_it() -> None:
    flapping = [
        each for at in range(21, 61, 10) for each in (saw(at, "c", "a", "alive"), saw(at + 9, "c", "a", "failed"))
    ]
    assert symptoms(partitioned(flapping), "detection", within=15) == ["c a unreachable-as-alive"]
    delayed = fault(5, 15, "reorder 50% 12s")
    assert outcome(partitioned(delayed, flapping[:2]), "detection", within=15) == "passed"
    assert outcome(partitioned(flapping[:2]), "detection", within=15) == "failed"


def test_an_overload_leaves_the_names_and_the_duration_in_the_sentence() -> None:
    summary = verdict(partitioned([Overload(20, 5, "machine")], majority_at=30), "detection", within=15).summary
    assert "may explain this: c listed a as alive for 20s after" in summary


def test_a_result_names_a_partition_that_no_view_has_shown() -> None:
    brief = history(fault(10, 30, "partition a,b c,d,e"), names=FIVE)
    assert judge(scenario_of(), brief, lambda _: ()).unchecked_end.startswith(
        "no view dropped a member in response to `partition"
    )
    assert judge(scenario_of(), partitioned(), lambda _: ()).unchecked_end == ""
    by_sender = history(fault(10, 30, "cut a>b,c"), all_see(20, "a", "bc", "failed"), all_see(31, "a", "bc", "alive"))
    assert "no view dropped" not in judge(scenario_of(), by_sender, lambda _: ()).unchecked_end


@pytest.mark.parametrize(("seconds", "has_remark"), [(29, False), (31, True)])
def test_suspicions_are_enough_only_for_a_brief_partition(seconds: float, has_remark: bool) -> None:
    seen = [*all_see(12, "ab", "cd", "suspect"), *all_see(11 + seconds, "ab", "cd", "alive")]
    result = judge(scenario_of(), history(fault(10, 10 + seconds, "partition a,b"), seen, names="abcd"), lambda _: ())
    assert result.as_expected
    assert result.unchecked_end.startswith("no view dropped a member in response to `partition") is has_remark


def test_a_cut_of_the_only_known_protocol_passes_with_a_remark() -> None:
    def remark(cut: str, *more: Sequence[Record]) -> str:
        only_tcp = [Sockets(1, name, ("stream",)) for name in "abc"]
        result = judge(scenario_of(), history(only_tcp, fault(10, 300, cut), *more, end=400), lambda _: ())
        assert result.as_expected
        return result.unchecked_end

    assert "in response to `cut c tcp`, which lasted 290s; block all" in remark("cut c tcp")
    assert remark("cut c tcp", all_see(20, "ab", "c", "failed"), all_see(301, "ab", "c", "alive")) == ""
    assert remark("cut a<>c tcp") == remark("cut c udp") == ""


def test_fast_probes_may_notice_a_brief_partition() -> None:
    settings = {"probe_interval": 0.2, "probe_timeout": 0.1}
    assert run(scenario_of(do("partition 1,2 3-5", lasts=0.9), settle=10, size=5, settings=settings), 1).as_expected


@pytest.mark.parametrize(("resumed_at", "expected"), [(200, "passed"), (400, "failed")])
def test_the_time_starts_again_between_two_pauses(resumed_at: float, expected: str) -> None:
    pauses = [*pause(10, resumed_at, "c"), *pause(resumed_at, 500, "c")]
    changes = [(20, "failed"), (205, "alive"), (220, "failed"), (501, "alive")]
    seen = [record for at, status in changes for record in all_see(at, "ab", "c", status)]
    assert outcome(history(pauses, seen, end=600), "convergence") == expected


@pytest.mark.parametrize(("back_at", "expected"), [(310, []), (390, ["c c running-as-failed"])])
def test_a_member_cannot_correct_its_own_entry_while_it_is_isolated(back_at: float, expected: list[str]) -> None:
    # c learns that it has expired during its pause, and needs a peer to register again
    expired = [saw(21, "c", "c", "failed"), saw(back_at, "c", "c", "alive")]
    noticed = [
        *all_see(15, "ab", "c", "failed"),
        *all_see(30, "c", "ab", "failed"),
        *all_see(301, "abc", "ab", "alive"),
    ]
    run = history(
        pause(10, 20, "c"), fault(22, 300, "cut c"), expired, noticed, all_see(301, "ab", "c", "alive"), end=400
    )
    assert symptoms(run, "convergence") == expected


def test_a_member_can_speak_between_two_pauses() -> None:
    steps = do("pause 1", after=0), do("resume 1", "pause 1", after=8)
    assert run(scenario_of(*steps, settle=30, size=2, profile="lan"), 990168).as_expected

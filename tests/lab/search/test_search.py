"""How a search spends its runs, on a program whose failures are scripted."""

import threading
from collections.abc import Callable
from concurrent.futures import Future
from math import inf

import pytest
from msgspec.structs import replace

from moot.cli.lab.findings import follow
from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result, Trial
from moot.lab.checks.verdicts import Evidence, failed, inconclusive, passed
from moot.lab.history.history import History
from moot.lab.history.records import Life, LifeEvent, Overload, Record
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language.scenario import Expect, Scenario, Step
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.search.cases import Target, generate
from moot.lab.search.categories import Category
from moot.lab.search.failures import failures_of
from moot.lab.search.findings import Example, Finding
from moot.lab.search.runners import Runner
from moot.lab.search.search import Search
from moot.lab.search.shrink import Size
from moot.lab.session.session import LongWait
from tests.support.runs import history, life, saw

pytestmark = pytest.mark.slow
SYMPTOM = Symptom("moot-1", "moot-2", Truth.RUNNING, Claim.LEAVING)


def verbs(scenario: Scenario) -> list[str]:
    return [operation.verb for step in scenario.steps if isinstance(step, Step) for operation in step.do]


def result_of(trial: Trial, *, fails: bool) -> Result:
    verdict = failed("wrong", [Evidence(500.0, "wrong", symptom=SYMPTOM)]) if fails else passed("right")
    stated = (expect for expect in trial.scenario.expects if expect.check == "convergence")
    expect = next(stated, Expect(check="convergence"))
    return Result(trial.scenario, History(seed=trial.seed, backend="real"), ((expect, verdict),))


def searched(run: Callable[[Trial], Result], *cases: Scenario) -> Search:
    def submit(trial: Trial) -> Future[Result]:
        future: Future[Result] = Future()
        future.set_result(run(trial))
        return future

    trials = (Trial(case, 0) for case in cases)
    search = Search(Runner(submit, slots=4), lambda findings: next(trials, None), shrinks=lambda name: True)
    list(search.run(inf))
    return search


def test_a_stopped_search_ignores_the_runs_that_the_same_signal_has_hit() -> None:
    stop = threading.Event()

    def submit(trial: Trial) -> Future[Result]:
        future: Future[Result] = Future()
        stop.set()
        future.set_result(result_of(trial, fails=True))
        return future

    search = Search(Runner(submit, 1), lambda _: Trial(generate(Target(), 1), 1), lambda _: True, stop)
    list(search.run(5))
    assert not search.findings
    assert not search.is_out_of_time


@pytest.mark.parametrize("has_own_recipe", [False, True])
def test_a_search_explains_only_its_first_long_wait(has_own_recipe: bool, capsys: pytest.CaptureFixture[str]) -> None:
    waits: list[LongWait] = []

    def submit(trial: Trial) -> Future[Result]:
        waits.append(LongWait(40.2, Evidence(160.0, f"run {trial.seed} was wrong"), 104.5))
        future: Future[Result] = Future()
        future.set_result(result_of(trial, fails=False))
        return future

    trials = (Trial(generate(Target(), seed), seed) for seed in (1, 2))
    search = Search(Runner(submit, 1, long_waits=waits), lambda _: next(trials, None), lambda _: True)
    follow(search, inf, lambda _: None, has_own_recipe=has_own_recipe)
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("a run has waited for 40s, because run 1 was wrong. That becomes a failure in 1m45s.")
    assert ("time_factor" in line) is has_own_recipe


def long_case() -> Scenario:
    cases = (generate(Target(), seed) for seed in range(1000))
    return next(case for case in cases if len(case.steps) >= 6 and verbs(case).count("move") == 1)


@pytest.mark.parametrize("every", [1, 3])
def test_a_failure_is_shrunk_even_if_it_shows_only_sometimes(every: int) -> None:
    def run(trial: Trial) -> Result:
        return result_of(
            trial, fails="move" in verbs(trial.scenario) and (not trial.seed or trial.seed % every == every - 1)
        )

    (finding,) = searched(run, long_case()).findings
    assert verbs(finding.smallest.scenario) == ["move"]
    assert (finding.smallest.failed_repeats, finding.smallest.repeats) == (6 // every, 6)


def test_a_rare_failure_is_measured_but_not_shrunk_blindly() -> None:
    case = long_case()
    search = searched(lambda trial: result_of(trial, fails=trial == (case, 0)), case)
    (finding,) = search.findings
    assert (finding.smallest.scenario, finding.smallest.failed_repeats, finding.smallest.repeats) == (case, 0, 4)
    assert search.shrinking_runs <= 4 + 3


def test_a_failure_that_does_not_repeat_gets_its_repeats_while_the_search_goes_on() -> None:
    case = long_case()
    seen: list[Scenario] = []

    def run(trial: Trial) -> Result:
        seen.append(trial.scenario)
        return result_of(trial, fails=trial == (case, 0))

    others = [generate(Target(), seed) for seed in range(1000, 1015)]
    searched(run, case, *others)
    assert sum(scenario in others for scenario in seen[:11]) >= 5
    assert seen[:16].count(case) == 1 + 4


def example_of(trial: Trial) -> Example:
    result = result_of(trial, fails=True)
    return Example(result, *failures_of(result))


def run_next(finding: Finding, *, fails: bool) -> bool:
    """Returns False if the finding wants no more runs."""
    if planned := finding.next_run():
        case, trial = planned
        result = result_of(trial, fails=fails)
        finding.record(case, result, failures_of(result))
    return planned is not None


def test_a_variant_is_repeated_too() -> None:
    finding = Finding(example_of(Trial(long_case(), 0)), shrinks=True, is_variant=True)
    while run_next(finding, fails=False):
        pass
    assert finding.reported.is_rare


@pytest.mark.parametrize("fails_again", [False, True])
def test_a_smaller_case_is_reported_only_once_it_has_failed_again(fails_again: bool) -> None:
    large = long_case()
    small = replace(large, steps=large.steps[:1])
    finding = Finding(example_of(Trial(large, 0)), shrinks=True, is_variant=False)
    run_next(finding, fails=True)
    finding.add(example_of(Trial(small, 0)))
    run_next(finding, fails=fails_again)
    assert finding.example.result.scenario == (small if fails_again else large)


def test_an_invalid_run_is_not_a_repeat() -> None:
    def run(trial: Trial) -> Result:
        result = result_of(trial, fails=trial.scenario == case)
        if trial.seed % 2:
            result.history.add(Overload(9.0, 5.0, "machine"))
            return replace(result, verdicts=((Expect(check="convergence"), inconclusive("the lab stalled")),))
        return result

    case = long_case()
    (finding,) = searched(run, case).findings
    assert (finding.smallest.failed_repeats, finding.smallest.repeats) == (6, 6)


def test_a_smaller_case_still_allows_the_exit_of_a_clone() -> None:
    exits = Expect(check="no-unexpected-exits", parameters={"max_exits": 1})
    case = replace(long_case(), expects=(Expect(check="convergence"), Expect(check="prune-removes-dead"), exits))
    (finding,) = searched(lambda trial: result_of(trial, fails=True), case).findings
    assert finding.smallest.scenario.expects == (case.expects[0], exits)


def test_a_check_that_must_fail_but_passes_is_not_shrunk() -> None:
    case = replace(long_case(), expects=(Expect(check="convergence", must_fail=True),))
    (finding,) = searched(lambda trial: result_of(trial, fails=False), case).findings
    assert (finding.name, finding.smallest.scenario) == ("convergence-passes", case)


def test_failures_with_one_symptom_are_one_finding_with_the_smallest_case() -> None:
    cases = [generate(Target(), seed) for seed in range(5)]
    search = searched(lambda trial: result_of(trial, fails=trial.scenario in cases), *cases)
    (finding,) = search.findings
    assert (finding.name, finding.hits) == ("running-as-leaving", 5)
    assert finding.smallest.scenario == min(cases, key=Size.of)


def test_a_crash_in_a_run_for_shrinking_is_a_finding() -> None:
    def run(trial: Trial) -> Result:
        if trial.scenario == case:
            return result_of(trial, fails=True)
        crashed = history(Life(10, "c", LifeEvent.KILLED, is_unasked=True, exit_code=-11))
        return Result(trial.scenario, crashed, judge(Scenario(name="crash"), crashed, checks_of_recipes).verdicts)

    case = long_case()
    assert [finding.name for finding in searched(run, case).findings] == ["running-as-leaving", "crash-signal-11"]


def failed_with(trial: Trial, *records: Record) -> Result:
    run = replace(history(records, end=400), backend="real")
    return replace(judge(Scenario(name="by hand"), run, checks_of_recipes), scenario=trial.scenario)


FLAP = [saw(10, "a", "b", "left"), saw(11, "a", "b", "alive")]


def test_a_run_gives_its_worst_new_finding_and_its_crashes() -> None:
    crash = Life(399, "c", LifeEvent.KILLED, is_unasked=True, exit_code=-11)
    split = [saw(50, "a", "b", "failed"), saw(51, "b", "a", "none")]
    search = searched(lambda trial: failed_with(trial, *FLAP, *split, crash), Scenario(name="case"))
    assert [finding.name for finding in search.findings] == ["crash-signal-11", "running-as-failed"]
    others = [failure.name for failure in search.seen_with(search.findings[1])]
    assert others == ["running-as-unlisted", "running-as-left"]


@pytest.mark.parametrize(
    ("later", "ending"),
    [
        ([saw(12, "a", "b", "alive")], "-temporarily"),
        ([life(11, "a", "killed"), *(saw(15, name, "a", "failed") for name in "bc")], "-temporarily"),
        ([life(99, "a", "killed"), *(saw(105, name, "a", "failed") for name in "bc")], ""),
        ([saw(300, "a", "b", "alive")], ""),
        ([], ""),
    ],
)
def test_a_flap_and_a_lasting_split_have_different_names(later: list[Record], ending: str) -> None:
    views = [saw(10, "a", "b", "failed"), *later]
    (finding,) = searched(lambda trial: failed_with(trial, *views), Scenario(name="case")).findings
    assert finding.name == f"running-as-failed{ending}"


def test_every_finding_is_repeated_before_any_is_shrunk() -> None:
    first, second = long_case(), replace(long_case(), name="second")
    order: list[Scenario] = []

    def run(trial: Trial) -> Result:
        order.append(trial.scenario)
        return failed_with(trial, *FLAP) if trial.scenario == second else result_of(trial, fails=True)

    searched(run, first, second)
    assert order[:4] == [first, second, first, second]


def test_a_search_ends_if_no_cluster_starts() -> None:
    search = searched(lambda trial: Result(trial.scenario, History(), error="no ports"), *[long_case()] * 20)
    assert search.categories[Category.INVALID] == search.categories.total() < 20
    assert "no ports" in search.reasons[Category.INVALID]

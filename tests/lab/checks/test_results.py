"""From verdicts to an outcome, an exit code and a headline."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result, exit_code
from moot.lab.checks.selection import IMPLICIT_CHECKS
from moot.lab.checks.verdicts import Evidence, Outcome, Verdict, failed, too_early
from moot.lab.history.history import History
from moot.lab.history.records import Ended, Life, LifeEvent
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.programs.catalog import look_up
from moot.lab.programs.recipe.file import built_in_recipes
from moot.lab.report.report import write_report
from moot.lab.runs import library
from moot.lab.runs.headlines import headline_of, other_checks
from moot.lab.runs.recipes import checks_of_recipes
from tests.support import runs

PASSED = Expect(check="accuracy"), Verdict(Outcome.PASSED, "fine")
FAILED = Expect(check="prune-removes-dead"), failed("1 view", [Evidence(1.0, "a still lists b")])
INCONCLUSIVE = Expect(check="detection"), Verdict(Outcome.INCONCLUSIVE, "no crash")
SKIPPED = Expect(check="delivery"), Verdict(Outcome.SKIPPED, "no events")
EXPECTED = replace(FAILED[0], must_fail=True), FAILED[1]
MISSING = EXPECTED[0], PASSED[1]
SKIPPED_RUN = Result(Scenario(name="skipped"), History(), skip_reason="it needs UDP")


def result(*verdicts: tuple[Expect, Verdict], error: str = "") -> Result:
    return Result(Scenario(name="run", expects=tuple(expect for expect, _ in verdicts)), History(), verdicts, error)


@pytest.mark.parametrize(
    ("run", "code", "headline"),
    [
        (result(PASSED), 0, "passed: 1 check passed: accuracy"),
        (result(PASSED, SKIPPED), 0, "passed: 1 check passed: accuracy"),
        (
            result(SKIPPED),
            2,
            "inconclusive: delivery: no events. Choose a check that applies to this program.",
        ),
        (
            result(),
            2,
            "inconclusive: no check had anything to test. Add an [[expect]], or add [members] to the recipe.",
        ),
        (result(PASSED, INCONCLUSIVE), 2, "inconclusive: detection: no crash"),
        (result(INCONCLUSIVE, FAILED), 1, "failed: prune-removes-dead: a still lists b"),
        (result(PASSED, EXPECTED), 0, "failed as expected: prune-removes-dead: a still lists b"),
        (result(MISSING), 1, "failed: prune-removes-dead: passed, although the scenario sets `must_fail`"),
        (result(MISSING, FAILED), 1, "failed: prune-removes-dead: a still lists b"),
        (result(PASSED, MISSING, error="a hangs"), 2, "inconclusive: a hangs"),
        (result(FAILED, error="a hangs"), 1, "failed: prune-removes-dead: a still lists b"),
        (SKIPPED_RUN, 2, "skipped: it needs UDP"),
    ],
)
def test_conclusions(run: Result, code: int, headline: str) -> None:
    assert (run.exit_code, str(headline_of(run))) == (code, headline)


@pytest.mark.parametrize(
    ("run", "lines"),
    [
        (result(PASSED, SKIPPED), []),
        (result(PASSED, SKIPPED, FAILED), ["1 other check passed"]),
        (result(INCONCLUSIVE, FAILED), ["detection: no crash (inconclusive)"]),
        (result(FAILED, MISSING), ["prune-removes-dead: passed, although the scenario sets `must_fail`"]),
        (result(PASSED, error="a hangs"), ["1 check passed"]),
        (result((replace(INCONCLUSIVE[0], lenient=True), INCONCLUSIVE[1]), FAILED), []),
        (
            replace(result((INCONCLUSIVE[0], too_early("wait", 9.0)), FAILED), undecided=(("detection", 9.0),)),
            ["not waited for: detection"],
        ),
    ],
)
def test_the_lines_below_a_headline_cover_the_other_checks(run: Result, lines: list[str]) -> None:
    assert other_checks(run) == lines


def test_skipped_runs_do_not_change_the_exit_code_of_others() -> None:
    assert [exit_code([SKIPPED_RUN, result(pair)]) for pair in (PASSED, FAILED, INCONCLUSIVE)] == [0, 1, 2]


@pytest.mark.parametrize(("unobservable", "code"), [(("a",), 1), ((), 2)])
def test_an_aborted_run_is_judged_only_if_a_member_stopped_answering(
    unobservable: tuple[str, ...], code: int, tmp_path: Path
) -> None:
    lives = [Life(0.0, "a", LifeEvent.STARTED), Life(0.0, "b", LifeEvent.STARTED), Life(1.0, "b", LifeEvent.ENDED)]
    history = History(["a", "b"], "run", records=[*lives, Ended(2.0, "the reason", unobservable)])
    run = judge(Scenario(name="run"), history, checks_of_recipes)
    page = write_report([run], tmp_path)
    assert "Not finished: the reason" in page.read_text()
    assert run.exit_code == library.judge_file(page.with_suffix(".jsonl")).exit_code == code


@pytest.mark.parametrize(
    ("name", "program", "claim", "is_linked"),
    [
        ("servers-return", "consul", Claim.LEAVING, True),
        ("servers-return", "consul", Claim.FAILED, False),
        ("servers-return", "nomad", Claim.LEAVING, False),
        ("late-intents", "consul", Claim.LEAVING, False),
    ],
)
def test_only_the_problem_that_a_report_describes_gets_its_link(
    name: str, program: str, claim: Claim, is_linked: bool
) -> None:
    scenario = library.for_program(library.scenario(name), program, built_in=True)
    verdict = failed("no agreement", [Evidence(1.0, "", symptom=Symptom("a", "b", Truth.RUNNING, claim))])
    run = Result(scenario, History(), ((Expect(check="convergence"), verdict),))
    assert headline_of(run).link.endswith("/consul/issues/13379") == is_linked


@pytest.mark.parametrize("program", ["serf", *built_in_recipes()])
def test_published_problems_name_what_exists(program: str) -> None:
    symptoms = {Symptom("", "", truth, claim).name for truth in Truth for claim in Claim}
    for problem in look_up(program).published_problems:
        example = Path(__file__).parents[3] / "examples" / program / f"{problem.scenario}.toml"
        scenario = library.scenario(str(example) if example.exists() else problem.scenario)
        assert scenario.name == problem.scenario
        assert problem.check in {*IMPLICIT_CHECKS, *(expect.check for expect in scenario.expects)}
        assert problem.symptom in {"", *symptoms}


@pytest.mark.parametrize(
    ("fault", "named", "sentence"),
    [
        ("loss 30%", 0, "Noise excused 1 false failure; to count them, name `accuracy` in [[expect]]"),
        ("loss 30%", 1, "Noise excused 1 false failure"),
        ("loss 30%", 2, "Noise excused 1 false failure"),
        ("cut b", 0, ""),
    ],
)
def test_a_pass_says_how_many_false_failures_noise_has_excused(fault: str, named: int, sentence: str) -> None:
    run = runs.history(runs.fault(5, 20, fault), runs.saw(10, "a", "b", "failed"), runs.saw(21, "a", "b", "alive"))
    scenario = Scenario(name="run", expects=(Expect(check="accuracy", lenient=True),) * named)
    headline = headline_of(judge(scenario, run, checks_of_recipes))
    assert (headline.outcome, headline.reason.partition(". ")[2]) == ("passed", sentence)

"""Puts results into words, for the terminal, the report and `--json` alike."""

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from moot.common.errors import ConfigError
from moot.lab.checks.results import UNDECIDED, Result, RunOutcome
from moot.lab.checks.selection import ABOUT_STEPS
from moot.lab.checks.verdicts import Evidence, Outcome, Verdict
from moot.lab.language.scenario import Expect
from moot.lab.programs.catalog import look_up
from moot.lab.programs.published import PublishedProblem


class Headline(NamedTuple):
    """A conclusion and its reason. `link` leads to a published report of the problem.

    `evidence` is the observation that the reason describes, if there is one.
    """

    outcome: RunOutcome
    reason: str = ""
    link: str = ""
    evidence: Evidence | None = None

    def __str__(self) -> str:
        return f"{self.outcome}: {self.reason}" if self.reason else self.outcome


def headline_of(result: Result) -> Headline:
    outcome = result.outcome
    match outcome:
        case RunOutcome.SKIPPED:
            return Headline(outcome, result.skip_reason)
        case RunOutcome.PASSED:
            return Headline(outcome, _kept(result))
        case RunOutcome.INCONCLUSIVE:
            return Headline(outcome, _doubt(result))
    if result.crash:
        return Headline(outcome, str(result.crash))
    decisive = [pair for pair in result.verdicts if result.is_failure(*pair)]
    decisive = decisive or [pair for pair in result.verdicts if pair[1].outcome is Outcome.FAILED]
    # the link must belong to the violation that the headline describes
    for expect, verdict in decisive:
        if problem := published_problem(result, expect, verdict):
            return _violation(outcome, expect, verdict, problem.symptom)._replace(link=problem.link)
    # a missed goal is usually the effect of another violation
    return _violation(outcome, *min(decisive, key=lambda pair: pair[0].check == "goals-reached"))


def tally(results: Iterable[Result]) -> dict[RunOutcome, int]:
    """The number of runs with each conclusion. Passed, failed and skipped runs are always included."""
    counts = Counter(result.outcome for result in results)
    usual = (RunOutcome.PASSED, RunOutcome.FAILED, RunOutcome.SKIPPED)
    return {outcome: counts[outcome] for outcome in RunOutcome if counts[outcome] or outcome in usual}


def format_tally(results: Iterable[Result]) -> str:
    """A line such as `20 passed, 1 failed, 13 skipped`."""
    return ", ".join(f"{count} {outcome}" for outcome, count in tally(results).items())


def published_problem(result: Result, expect: Expect, verdict: Verdict) -> PublishedProblem | None:
    """The published problem that explains a verdict, if any."""
    program, *others = result.scenario.cluster.programs
    if others or verdict.outcome is not Outcome.FAILED:  # in a mixed pool, any program may be at fault
        return None
    symptoms = {piece.symptom.name for piece in verdict.evidence if piece.symptom}
    try:
        problems = look_up(program).published_problems
    except ConfigError:  # the recipe of a saved run may be gone
        return None
    for problem in problems:
        is_same_check = (problem.scenario, problem.check) == (result.scenario.name, expect.name)
        if is_same_check and (not problem.symptom or problem.symptom in symptoms):
            return problem
    return None


def _violation(outcome: RunOutcome, expect: Expect, verdict: Verdict, symptom: str = "") -> Headline:
    """The words of the earliest evidence that has a symptom, preferably the one with this name."""
    if verdict.outcome is Outcome.PASSED:
        return Headline(outcome, f"{expect.name} holds, but the scenario expects a violation")
    if expect.is_own or not verdict.evidence:
        return Headline(outcome, f"{verdict.summary} ({expect.name})", evidence=next(iter(verdict.evidence), None))
    with_symptom = [piece for piece in verdict.evidence if piece.symptom]
    named = [piece for piece in with_symptom if piece.symptom and piece.symptom.name == symptom]
    evidence = (named or with_symptom or verdict.evidence)[0]
    return Headline(outcome, f"{evidence.text} ({expect.name})", evidence=evidence)


def _doubt(result: Result) -> str:
    if result.error:
        return result.error.splitlines()[0]
    for expect, verdict in result.verdicts:
        if verdict.outcome in UNDECIDED:
            return f"{verdict.summary} ({expect.name})"
    if result.unchecked_end:
        return result.unchecked_end
    return (
        "no checker is applicable"
        if result.verdicts
        else "no promise had anything to judge; add an [[expect]], or [members] to the recipe"
    )


def _kept(result: Result) -> str:
    """A sentence with the promises that a passed run has kept. If its end was not judged, it adds the reason."""
    held = list(dict.fromkeys(expect.name for expect, verdict in result.verdicts if verdict))
    names = [name for name in held if name not in ABOUT_STEPS] or held
    if len(names) == 1:
        kept = f"the promise {names[0]} was kept"
    else:
        kept = f"the promises {', '.join(names[:-1])} and {names[-1]} were kept"
    return f"{kept}, but {result.unchecked_end}" if result.unchecked_end else kept

"""The one function that judges a run, whether it is a scenario's, a search's, a test's or a recorded one."""

import traceback
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.checks.custom.loading import Loaded, run_checker
from moot.lab.checks.empty_passes import empty_pass
from moot.lab.checks.idle_faults import idle_faults
from moot.lab.checks.loose_ends import excused_silence, loose_end, unnoticed_partition
from moot.lab.checks.registry import checker_for
from moot.lab.checks.results import Conclusion, Result
from moot.lab.checks.review import Review
from moot.lab.checks.standing import Duty, duties
from moot.lab.checks.verdicts import Outcome, Verdict, unknown
from moot.lab.history.history import History
from moot.lab.history.records import Command, Ended
from moot.lab.language.scenario import Expect, Scenario


def judge(
    scenario: Scenario,
    history: History,
    read_promises: Callable[[Scenario], Sequence[Expect]],
    *,
    trusted: bool = True,
    loaded: Loaded | None = None,
) -> Result:
    """Judge a run by its scenario's expectations and its program's standing promises; see `standing`.

    The run may have been aborted, or may still be going on. The result says which checkers would need more time.

    `read_promises` returns the `[[expect]]` tables of the scenario's recipes, or raises ConfigError.
    Pass `trusted=False` for a scenario that the user has not named. Its own checkers are then not imported.
    A test passes its own checker in `loaded`.
    """
    end = next(iter(history.of(Ended)), Ended(0.0))
    result = Result(scenario, history, error=end.abort_reason)
    if end.abort_reason and not end.unobservable:
        return result  # a checker could blame the program for the state in which a timeout or Ctrl-C has left it
    doubts = list(_doubts(scenario, history))
    try:
        promised = read_promises(scenario)
    except ConfigError as error:  # a history can be judged on a machine that lacks the recipe
        promised = []
        doubts.append((Expect(check="recipe"), unknown(f"its promises were not judged: {error}")))
    try:
        review = Review(history)
    except Exception as error:  # this says nothing about the program
        return replace(result, verdicts=((Expect(check="history"), _bug(error)),))
    judged = [
        (duty, _verdict(duty, review, end, loaded or {}, trusted=trusted))
        for duty in duties(scenario, promised, review)
    ]
    result = replace(
        result,
        verdicts=(*((duty.expect, verdict) for duty, verdict in judged if _counts(duty, verdict)), *doubts),
        undecided=tuple((duty.expect.name, each.decided_at) for duty, each in judged if each.decided_at is not None),
        open_end=next((verdict.summary for _, verdict in judged if verdict.misses_end), ""),
    )
    has_found_nothing = result.conclusion is Conclusion.PASSED or result.outcome is Outcome.NOT_APPLICABLE
    if has_found_nothing and (advice := empty_pass(scenario, history, review.world)):
        return replace(result, verdicts=(*result.verdicts, (Expect(check="steps"), unknown(advice))))
    if result.conclusion is Conclusion.PASSED:
        checks = {duty.expect.check for duty, _ in judged}
        clauses = [
            loose_end(review.leniently(), checks) or result.open_end,
            excused_silence(review),
            unnoticed_partition(review),
        ]
        return replace(result, open_end="; ".join(filter(None, clauses)))
    return result


def _doubts(scenario: Scenario, history: History) -> Iterator[tuple[Expect, Verdict]]:
    """Yield an unknown verdict for each way in which the run was not the experiment that its scenario describes."""
    if idle := idle_faults(scenario, history):
        yield Expect(check="faults"), unknown("; ".join(idle))
    if unready := [command for command in history.of(Command) if command.is_unready]:
        yield Expect(check="ready"), unknown(unready[0].error.partition("\n")[0])


def _verdict(duty: Duty, review: Review, end: Ended, loaded: Loaded, *, trusted: bool) -> Verdict:
    expect = replace(duty.expect, bounds=duty.bounds)
    if expect.is_own:
        if not trusted:
            return unknown(f"{expect.check} was not run, because it is code; name the scenario with --scenario")
        return run_checker(expect.check, expect.bounds, review.history, loaded)
    checker = checker_for(expect)
    try:
        verdict = checker.at_pace(review.world.pace).verdict(review.leniently() if duty.expect.lenient else review)
    except Exception as error:  # this says nothing about the program
        verdict = _bug(error)
    if end.is_cut_short and verdict.is_vacuous and verdict.decided_at is not None:
        verdict = replace(verdict, summary=f"{verdict.summary}; increase the scenario's `timeout`", is_vacuous=False)
    return verdict.described_by(checker)


def _counts(duty: Duty, verdict: Verdict) -> bool:
    """A lenient checker is left out if it does not apply to the program, or had nothing to judge."""
    return not duty.expect.lenient or not (verdict.is_vacuous or verdict.outcome is Outcome.NOT_APPLICABLE)


def _bug(error: Exception) -> Verdict:
    place = traceback.extract_tb(error.__traceback__)[-1]
    problem = f"{Path(place.filename).name}:{place.lineno}: {type(error).__name__}: {error}"
    return Verdict(Outcome.ERROR, f"moot's checker has a bug: {problem}")

"""The one function that judges a run, whether it is a scenario's, a search's, a test's or a recorded one."""

import traceback
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.checks.context import CheckContext
from moot.lab.checks.custom.loading import Loaded, run_checker
from moot.lab.checks.ineffective_faults import ineffective_faults
from moot.lab.checks.ineffective_steps import ineffective_step
from moot.lab.checks.registry import checker_for
from moot.lab.checks.results import Result, RunOutcome
from moot.lab.checks.selection import SelectedCheck, select_checks
from moot.lab.checks.unchecked_ends import excused_silence, unchecked_end, unnoticed_partition
from moot.lab.checks.verdicts import Outcome, Verdict, inconclusive
from moot.lab.history.history import History
from moot.lab.history.records import Command, Ended
from moot.lab.language.scenario import Expect, Scenario


def judge(
    scenario: Scenario,
    history: History,
    read_recipe_checks: Callable[[Scenario], Sequence[Expect]],
    *,
    trusted: bool = True,
    loaded: Loaded | None = None,
) -> Result:
    """Judge a run by its scenario's checks and by the default checks; see `selection`.

    The run may have been aborted, or may still be going on. The result says which checks need more time.

    `read_recipe_checks` returns the `[[expect]]` tables of the scenario's recipes, or raises ConfigError.
    Pass `trusted=False` for a scenario that the user has not named. Its own checkers are then not imported.
    A test passes its own checker in `loaded`.
    """
    end = next(iter(history.of(Ended)), Ended(0.0))
    result = Result(scenario, history, error=end.abort_reason)
    if end.abort_reason and not end.unobservable:
        return result  # a checker could blame the program for the state in which a timeout or Ctrl-C has left it
    setup_problems = list(_setup_problems(scenario, history))
    try:
        recipe_checks = read_recipe_checks(scenario)
    except ConfigError as error:  # a history can be judged on a machine that lacks the recipe
        recipe_checks = []
        setup_problems.append((Expect(check="recipe"), inconclusive(f"the recipe's checks were not run: {error}")))
    try:
        context = CheckContext(history)
    except Exception as error:  # this says nothing about the program
        return replace(result, verdicts=((Expect(check="history"), _bug(error)),))
    judged = [
        (selected, _verdict(selected, context, end, loaded or {}, trusted=trusted))
        for selected in select_checks(scenario, recipe_checks, context)
    ]
    result = replace(
        result,
        verdicts=(
            *((selected.expect, verdict) for selected, verdict in judged if _counts(selected, verdict)),
            *setup_problems,
        ),
        undecided=tuple(
            (selected.expect.name, each.decided_at) for selected, each in judged if each.decided_at is not None
        ),
        unchecked_end=next((verdict.unchecked_end for _, verdict in judged if verdict.unchecked_end), ""),
    )
    has_found_nothing = result.outcome is RunOutcome.PASSED or result.worst_check_outcome is Outcome.SKIPPED
    if has_found_nothing and (advice := ineffective_step(scenario, history, context.world)):
        return replace(result, verdicts=(*result.verdicts, (Expect(check="steps"), inconclusive(advice))))
    if result.outcome is RunOutcome.PASSED:
        checks = {selected.expect.check for selected, _ in judged}
        clauses = [
            unchecked_end(context.leniently(), checks) or result.unchecked_end,
            excused_silence(context),
            unnoticed_partition(context),
        ]
        return replace(result, unchecked_end="; ".join(filter(None, clauses)))
    return result


def _setup_problems(scenario: Scenario, history: History) -> Iterator[tuple[Expect, Verdict]]:
    """Yield an inconclusive verdict if a fault had no effect, or a member never became ready."""
    if faults := ineffective_faults(scenario, history):
        yield (
            Expect(check="faults"),
            inconclusive(f"{'; '.join(faults)}. Choose a protocol and a port that are in use."),
        )
    if unready := [command for command in history.of(Command) if command.is_unready]:
        error = unready[0].error.partition("\n")[0].removesuffix(".")
        yield Expect(check="ready"), inconclusive(f"{error}. Look at that member's log, and at the recipe's `ready`.")


def _verdict(selected: SelectedCheck, context: CheckContext, end: Ended, loaded: Loaded, *, trusted: bool) -> Verdict:
    expect = replace(selected.expect, parameters=selected.parameters)
    if expect.is_own:
        if not trusted:
            return inconclusive(f"{expect.check} was not run, because it is code. Name the scenario with --scenario.")
        return run_checker(expect.check, expect.parameters, context.history, loaded)
    checker = checker_for(expect)
    try:
        verdict = checker.with_time_factor(context.world.time_factor).verdict(
            context.leniently() if selected.expect.lenient else context
        )
    except Exception as error:  # this says nothing about the program
        verdict = _bug(error)
    if end.is_cut_short and verdict.is_vacuous and verdict.decided_at is not None:
        summary = f"{verdict.unchecked_end}. Increase the scenario's `timeout`."
        verdict = replace(verdict, summary=summary, is_vacuous=False)
    return verdict.described_by(checker)


def _counts(selected: SelectedCheck, verdict: Verdict) -> bool:
    """Whether to report a verdict. That of a lenient check is left out if it was skipped, or had nothing to judge."""
    return not selected.expect.lenient or not (verdict.is_vacuous or verdict.outcome is Outcome.SKIPPED)


def _bug(error: Exception) -> Verdict:
    place = traceback.extract_tb(error.__traceback__)[-1]
    problem = f"{Path(place.filename).name}:{place.lineno}: {type(error).__name__}: {error}"
    return Verdict(Outcome.ERROR, f"moot's checker has a bug: {problem}")

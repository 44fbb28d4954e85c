"""Checks a run's history against the scenario's expectations."""

import enum
import traceback
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.lab.checks.own import run_checker
from moot.lab.checks.registry import checker_for
from moot.lab.checks.review import Review
from moot.lab.checks.verdicts import Outcome, Verdict, unknown
from moot.lab.model.history import History, Source
from moot.lab.model.history.records import Command, Ended, Waited
from moot.lab.model.scenario import Expect, Scenario, Wait
from moot.lab.model.world.rumours import Doubt
from moot.lab.runs.idle_faults import idle_faults
from moot.lab.runs.standing import STANDING, Duty, duties, promised_by_recipes

_WORST_FIRST: Final = (Outcome.VIOLATED, Outcome.ERROR, Outcome.UNKNOWN, Outcome.HOLDS, Outcome.NOT_APPLICABLE)
INCONCLUSIVE: Final = frozenset({Outcome.UNKNOWN, Outcome.ERROR})
IMPLICIT_CHECKS: Final = ("reached", "commands", *STANDING)
"""The checkers that `judge` adds if a scenario does not name them."""


class Trial(NamedTuple):
    scenario: Scenario
    seed: int


class Crash(Struct, frozen=True):
    """An exception that the engine raised in a simulation. `where` is such as `KeyError in on_packet`."""

    where: str
    message: str

    def __str__(self) -> str:
        return f"{self.where}: {self.message}"


class Conclusion(enum.StrEnum):
    """The overall result of a run."""

    PASSED = "passed"
    VIOLATED_AS_EXPECTED = "violated as expected"
    FAILED = "failed"
    INCONCLUSIVE = "inconclusive"
    SKIPPED = "skipped"


class Result(Struct, frozen=True):
    """A run and its verdicts, first those of the scenario's expectations."""

    scenario: Scenario
    history: History
    verdicts: tuple[tuple[Expect, Verdict], ...] = ()
    error: str = ""
    """Why the run did not finish. The first line is a summary."""
    skip_reason: str = ""
    """Why the scenario does not apply to its programs or its network."""
    omitted: tuple[str, ...] = ()
    """The operations of optional steps that were not supported, each with the reason."""
    crash: Crash | None = None
    """Set, along with `error`, if the engine raised an exception. This counts as a violation."""
    logs: Mapping[str, Path] = field(default_factory=dict)
    """The log file of each real agent."""
    open_end: str = ""
    """Why a standing promise could not judge the end of the run, if that is so. Such a promise has no verdict."""

    def __str__(self) -> str:
        return f"{self.scenario.name} ({self.conditions})"

    @property
    def conditions(self) -> str:
        """The seed and any unusual speed of the run, such as `seed 1` or `seed 1, speed 10`."""
        seed, speed = self.history.seed, self.history.speed
        return f"seed {seed}" if speed == 1 else f"seed {seed}, speed {speed:g}"

    @property
    def is_aborted(self) -> bool:
        """Whether the run ended early. It then has an `error`, and a history up to that moment."""
        return any(ended.abort_reason for ended in self.history.of(Ended))

    @property
    def digest(self) -> str:
        """The digest of a simulated run. Runs on real agents are not reproducible, so they have none."""
        return self.history.digest() if self.history.source == "simulator" else ""

    @property
    def outcome(self) -> Outcome:
        """The worst outcome of all verdicts. A run that did not finish, or that has no verdicts, never holds.

        If none of the scenario's expectations is applicable, the checkers that `judge` has added cannot pass it.
        """
        outcomes = {verdict.outcome for _, verdict in self.verdicts}
        if self.error:
            outcomes.add(Outcome.VIOLATED if self.crash else Outcome.UNKNOWN)
        stated = {verdict.outcome for expect, verdict in self.verdicts if expect in self.scenario.expects}
        if stated == {Outcome.NOT_APPLICABLE}:
            outcomes.discard(Outcome.HOLDS)
        return next((outcome for outcome in _WORST_FIRST if outcome in outcomes), Outcome.NOT_APPLICABLE)

    @property
    def conclusion(self) -> Conclusion:
        if self.skip_reason:
            return Conclusion.SKIPPED
        if self.crash or any(self.is_failure(*pair) for pair in self.verdicts):
            return Conclusion.FAILED
        is_undecided = any(verdict.outcome in INCONCLUSIVE for _, verdict in self.verdicts)
        if self.error or is_undecided or self.outcome is Outcome.NOT_APPLICABLE:
            return Conclusion.INCONCLUSIVE
        return Conclusion.PASSED if self.outcome is Outcome.HOLDS else Conclusion.VIOLATED_AS_EXPECTED

    @property
    def as_expected(self) -> bool:
        return self.conclusion in (Conclusion.PASSED, Conclusion.VIOLATED_AS_EXPECTED)

    @property
    def exit_code(self) -> int:
        """The exit code of `moot lab run` for this run alone."""
        return exit_code([self])

    def is_failure(self, expect: Expect, verdict: Verdict) -> bool:
        """Whether a verdict fails the run. An expected violation may be missing because the run ended early."""
        if expect.verdict == "violated":
            return verdict.outcome is Outcome.HOLDS and not self.error
        return verdict.outcome is Outcome.VIOLATED


def exit_code(results: Iterable[Result]) -> int:
    """1 if a run has failed, 2 if one is inconclusive or all were skipped, and otherwise 0."""
    conclusions = {result.conclusion for result in results} - {Conclusion.SKIPPED}
    if Conclusion.FAILED in conclusions:
        return 1
    return 2 if Conclusion.INCONCLUSIVE in conclusions or not conclusions else 0


def not_started(trial: Trial, source: Source) -> Result:
    """The result of a trial that has no history, because the user interrupted the command."""
    history = History(trial.scenario.cluster.names, trial.scenario.name, trial.seed, source)
    return Result(trial.scenario, history, error="the command was interrupted first")


def result_of(
    scenario: Scenario,
    history: History,
    *,
    logs: Mapping[str, Path],
    omitted: Sequence[str] = (),
    trusted: bool = True,
) -> Result:
    """Judge a history that may have ended early. `trusted` is as for `judge`."""
    end = next(iter(history.of(Ended)), Ended(0.0))
    # a checker could blame the program for the state in which a timeout or Ctrl-C has left it
    judged = judge_so_far(scenario, history, trusted=trusted) if end.unobservable or not end.abort_reason else []
    return replace(concluded(scenario, history, judged), error=end.abort_reason, omitted=tuple(omitted), logs=logs)


def concluded(scenario: Scenario, history: History, judged: Sequence[tuple[Expect, Verdict]]) -> Result:
    """The result of a run that has ended with these verdicts of `judge_so_far`."""
    open_end = next((verdict.summary for _, verdict in judged if verdict.misses_end), "")
    return Result(scenario, history, _final_verdicts(scenario, history, judged), open_end=open_end)


def judge(scenario: Scenario, history: History, *, trusted: bool = True) -> tuple[tuple[Expect, Verdict], ...]:
    """Judge a finished run by its scenario's expectations and its program's standing promises; see `standing`.

    `reached` and `commands` are added if the run calls for them. A fault that no packet could meet adds the verdict
    `faults`, which is unknown; see `idle_faults`.

    Pass `trusted=False` for a scenario that the user has not named. Its own checkers are then not imported.
    """
    return _final_verdicts(scenario, history, judge_so_far(scenario, history, trusted=trusted))


def judge_so_far(scenario: Scenario, history: History, *, trusted: bool = True) -> list[tuple[Expect, Verdict]]:
    """Like `judge`, but with the standing promises that have nothing to say yet, some of which ask for more time."""
    verdicts = []
    try:
        promised = promised_by_recipes(scenario)
    except ConfigError as error:  # a history can be judged on a machine that lacks the recipe
        promised = []
        verdicts.append((Expect(check="recipe"), unknown(f"its promises were not judged: {error}")))
    try:
        review = Review(history)
        all_duties = list(duties(scenario, promised, review))
    except Exception as error:  # this says nothing about the program
        return [(Expect(check="history"), _bug(error))]
    named = {expect.check for expect in scenario.expects if expect.on in (None, history.source)}
    implicit = (expect for expect in _implicit(scenario, history) if expect.check not in named)
    all_duties += [Duty(expect, expect.bounds, is_standing=False) for expect in implicit]
    verdicts += [(duty.expect, _verdict(duty, review, trusted=trusted)) for duty in all_duties]
    if idle := idle_faults(scenario, history):
        verdicts.append((Expect(check="faults"), unknown("; ".join(idle))))
    return verdicts


def _final_verdicts(
    scenario: Scenario, history: History, verdicts: Iterable[tuple[Expect, Verdict]]
) -> tuple[tuple[Expect, Verdict], ...]:
    """Leave out the standing promises that do not apply to the program, or that had nothing to judge.

    A promise that the timeout has cut short stays, so that the run does not pass.
    """
    is_cut_short = any(ended.is_cut_short for ended in history.of(Ended))
    said = []
    for expect, verdict in verdicts:
        is_required = expect in scenario.expects and not expect.lenient
        if is_cut_short and verdict.is_vacuous and verdict.decided_at is not None:
            advice = f"{verdict.summary}; increase the scenario's `timeout`"
            said.append((expect, replace(verdict, summary=advice, is_vacuous=False)))
        elif is_required or not (verdict.is_vacuous or verdict.outcome is Outcome.NOT_APPLICABLE):
            said.append((expect, verdict))
    return tuple(said)


def _implicit(scenario: Scenario, history: History) -> Iterator[Expect]:
    """Yield `reached` if the run has waited for a goal, and `commands` if a command has failed."""
    waits = history.of(Waited)  # a cluster that was operated by hand records no waits
    has_waited = bool(waits) and any(isinstance(step, Wait) for step in scenario.steps)
    if has_waited or any(not wait.reached for wait in waits):
        yield Expect(check="reached")
    if any(command.error and not command.is_excused for command in history.of(Command)):
        yield Expect(check="commands", bounds={"strict-only": True})


def _verdict(duty: Duty, review: Review, *, trusted: bool) -> Verdict:
    expect = replace(duty.expect, bounds=duty.bounds)
    if expect.is_own:
        if not trusted:
            return unknown(f"{expect.check} was not run, because it is code; name the scenario with --scenario")
        return run_checker(expect.check, expect.bounds, review.history)
    checker = checker_for(expect)
    try:
        verdict = checker.verdict(review.also_excusing(Doubt.NOISE) if duty.is_standing else review)
    except Exception as error:  # this says nothing about the program
        verdict = _bug(error)
    return verdict.described_by(checker)


def _bug(error: Exception) -> Verdict:
    place = traceback.extract_tb(error.__traceback__)[-1]
    problem = f"{Path(place.filename).name}:{place.lineno}: {type(error).__name__}: {error}"
    return Verdict(Outcome.ERROR, f"moot's checker has a bug: {problem}")

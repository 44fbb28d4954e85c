"""Checks a run's history against the scenario's expectations."""

from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import Struct, field

from moot.lab.checks.own import run_checker
from moot.lab.checks.registry import checker_for
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Outcome, Verdict, unknown
from moot.lab.model.history import History, Source
from moot.lab.model.history.records import Command, Ended, Life, LifeEvent, Waited
from moot.lab.model.scenario import Expect, Scenario, Wait

_WORST_FIRST: Final = (Outcome.VIOLATED, Outcome.ERROR, Outcome.UNKNOWN, Outcome.HOLDS, Outcome.NOT_APPLICABLE)
INCONCLUSIVE: Final = frozenset({Outcome.UNKNOWN, Outcome.ERROR})


class Trial(NamedTuple):
    scenario: Scenario
    seed: int


class Crash(Struct, frozen=True):
    """An exception that the engine raised in a simulation. `where` is such as `KeyError in on_packet`."""

    where: str
    message: str

    def __str__(self) -> str:
        return f"{self.where}: {self.message}"


class Result(Struct, frozen=True):
    """A run and its verdicts, in the order of the scenario's expectations."""

    scenario: Scenario
    history: History
    verdicts: tuple[tuple[Expect, Verdict], ...] = ()
    error: str = ""
    """Why the run did not finish. The first line is a summary."""
    is_unsupported: bool = False
    """Set, along with `error`, if the programs or the network cannot carry out a step."""
    crash: Crash | None = None
    """Set, along with `error`, if the engine raised an exception. This counts as a violation."""
    logs: Mapping[str, Path] = field(default_factory=dict)
    """The log file of each real agent."""

    def __str__(self) -> str:
        return f"{self.scenario.name} (seed {self.history.seed})"

    @property
    def is_aborted(self) -> bool:
        """Whether the run ended early. It then has an `error` and no verdicts, but a history up to that moment."""
        return bool(abort_reason(self.history))

    @property
    def digest(self) -> str:
        """The digest of a simulated run. Runs on real agents are not reproducible, so they have none."""
        return self.history.digest() if self.history.source == "simulator" else ""

    @property
    def outcome(self) -> Outcome:
        """The worst outcome of all verdicts. Checkers that `judge` has added can fail a run, but cannot pass it."""
        outcomes = {verdict.outcome for _, verdict in self.verdicts}
        stated = {verdict.outcome for expect, verdict in self.verdicts if expect in self.scenario.expects}
        if stated == {Outcome.NOT_APPLICABLE}:
            outcomes.discard(Outcome.HOLDS)
        return next((outcome for outcome in _WORST_FIRST if outcome in outcomes), Outcome.HOLDS)

    @property
    def as_expected(self) -> bool:
        """Whether the run finished, all verdicts are acceptable, and a stated expectation is applicable."""
        if self.error or self.outcome is Outcome.NOT_APPLICABLE:
            return False
        return all(self.is_expected(expect, verdict) for expect, verdict in self.verdicts)

    @property
    def exit_code(self) -> int:
        """The exit code of `moot lab run`: 0 if the result is as expected, 1 if not, 2 if it is inconclusive."""
        unexpected = {verdict.outcome for expect, verdict in self.verdicts if not self.is_expected(expect, verdict)}
        if self.crash or unexpected - INCONCLUSIVE:
            return 1
        return 0 if self.verdicts and self.as_expected else 2

    def is_expected(self, expect: Expect, verdict: Verdict) -> bool:
        """Whether a verdict is acceptable. `not applicable` always is, and an error never."""
        if verdict.outcome is Outcome.ERROR:
            return False
        return verdict.outcome is Outcome.NOT_APPLICABLE or self.expected(expect) in (None, verdict.outcome)

    def expected(self, expect: Expect) -> Outcome | None:
        """The expected outcome for the program that most members ran. None if any outcome is acceptable."""
        outcome = expect.verdict_for(_main_program(self.history))
        return None if outcome == "any" else Outcome(outcome)


def skipped(trial: Trial, source: Source) -> Result:
    """The result of a trial that has no history, because the user interrupted the command."""
    history = History(trial.scenario.cluster.names, trial.scenario.name, trial.seed, source)
    return Result(trial.scenario, history, error="the command was interrupted first")


def abort_reason(history: History) -> str:
    """Why a run ended early, or an empty string if it did not."""
    return next((ended.abort_reason for ended in history.of(Ended)), "")


def _main_program(history: History) -> str:
    """The program that more than half of the members ran, or an empty string."""
    starts = [life for life in history.of(Life) if life.what is LifeEvent.STARTED and not life.is_client]
    programs = {life.agent: life.coverage.program for life in starts}
    counts = Counter(programs.values())
    return next((program for program, members in counts.items() if 2 * members > len(programs)), "")


def judge(scenario: Scenario, history: History, *, trusted: bool = True) -> tuple[tuple[Expect, Verdict], ...]:
    """Run the scenario's checkers, plus `reached`, `commands` and `exits` if the run calls for them.

    Pass `trusted=False` for a scenario that the user has not named. Its own checkers are then not imported.
    """
    timeline = Timeline(history)
    expects = [expect for expect in scenario.expects if expect.on in (None, history.source)]
    stated = {expect.check for expect in expects}
    expects += [expect for expect in _implicit(scenario, history) if expect.check not in stated]
    return tuple((expect, _verdict(expect, timeline, trusted=trusted)) for expect in expects)


def _implicit(scenario: Scenario, history: History) -> Iterator[Expect]:
    """The default expectations of a scenario, except those that have nothing to report."""
    waits = history.of(Waited)  # a cluster that was operated by hand records no waits
    has_waited = bool(waits) and any(isinstance(step, Wait) for step in scenario.steps)
    if has_waited or any(not wait.reached for wait in waits):
        yield Expect(check="reached")
    if any(command.error and not command.is_excused for command in history.of(Command)):
        yield Expect(check="commands", bounds={"strict-only": True})
    if any(life.what is LifeEvent.ENDED or life.is_unasked for life in history.of(Life)):
        yield Expect(check="exits")


def _verdict(expect: Expect, timeline: Timeline, *, trusted: bool) -> Verdict:
    if not expect.is_own:
        checker = checker_for(expect)
        return checker.verdict(timeline).described_by(checker)
    if not trusted:
        return unknown(f"{expect.check} was not run, because it is code; name the scenario with --scenario")
    return run_checker(expect.check, expect.bounds, timeline.history)

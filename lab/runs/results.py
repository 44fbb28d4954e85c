"""Checks a run's history against the scenario's expectations."""

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct, field

from moot.lab.checks.registry import checker_for
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Outcome, Verdict
from moot.lab.model.history import History
from moot.lab.model.history.records import Waited
from moot.lab.model.scenario import Expect, Scenario, Wait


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
    crash: Crash | None = None
    """Set, along with `error`, if the engine raised an exception. This counts as a violation."""
    logs: Mapping[str, Path] = field(default_factory=dict)
    """The log file of each real agent."""

    def __str__(self) -> str:
        return f"{self.scenario.name} (seed {self.history.seed})"

    @property
    def digest(self) -> str:
        """The digest of a simulated run. Runs on real agents are not reproducible, so they have none."""
        return self.history.digest() if self.history.source == "simulator" else ""

    @property
    def outcome(self) -> Outcome:
        """The worst outcome of all verdicts."""
        outcomes = {verdict.outcome for _, verdict in self.verdicts}
        if Outcome.VIOLATED in outcomes:
            return Outcome.VIOLATED
        return Outcome.UNKNOWN if Outcome.UNKNOWN in outcomes else Outcome.HOLDS

    @property
    def as_expected(self) -> bool:
        return not self.error and all(self.is_expected(expect, verdict) for expect, verdict in self.verdicts)

    @property
    def exit_code(self) -> int:
        """The exit code of `moot lab run`: 0 if the result is as expected, 1 if not, 2 if it is inconclusive."""
        unexpected = {verdict.outcome for expect, verdict in self.verdicts if not self.is_expected(expect, verdict)}
        if self.crash or unexpected - {Outcome.UNKNOWN}:
            return 1
        return 2 if unexpected or not self.verdicts else 0

    def is_expected(self, expect: Expect, verdict: Verdict) -> bool:
        return self.expected(expect) in (None, verdict.outcome)

    def expected(self, expect: Expect) -> Outcome | None:
        """The expected outcome, which may differ for real serf agents. None if any outcome is acceptable."""
        mostly_serf = self.history.source == "processes" and self.scenario.cluster.mostly_serf
        outcome = expect.serf if mostly_serf and expect.serf else expect.verdict
        return None if outcome == "any" else Outcome(outcome)


def judge(scenario: Scenario, history: History) -> tuple[tuple[Expect, Verdict], ...]:
    """Run the scenario's checkers, plus the `reached` checker if a step waited or the cluster never formed."""
    timeline = Timeline(history)
    expects = [expect for expect in scenario.expects if expect.on in (None, history.source)]
    recorded = history.of(Waited)  # a cluster that was operated by hand records no waits
    waits = bool(recorded) and any(isinstance(step, Wait) for step in scenario.steps)
    failed = any(not waited.reached for waited in recorded)
    if (waits or failed) and all(expect.check != "reached" for expect in expects):
        expects.append(Expect(check="reached"))
    return tuple((expect, checker_for(expect).judge(timeline)) for expect in expects)

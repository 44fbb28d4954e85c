"""Findings: the violations of a simulated run, in a form that can be compared between runs."""

import traceback
from typing import Final

from moot.agent.history import Command, FaultBegan, FaultEnded, History, Life
from moot.agent.lab.simulation import Simulation, judge
from moot.agent.lab.verdicts import Evidence, Outcome
from moot.agent.scenario import Expect, Goal, Scenario
from moot.gossip.errors import ConfigError
from moot.gossip.faults.operations import PROCESS_VERBS, Operation
from moot.gossip.faults.selectors import select
from moot.gossip.record import frozen

CRASH: Final = "crash"
"""Replaces a checker's name when the engine raised an exception."""
BUGS: Final = (AssertionError, ArithmeticError, AttributeError, LookupError, TypeError, ValueError)
"""Exceptions that only a bug in the engine raises; those that it raises on purpose are GossipErrors."""


@frozen
class Finding:
    """A violated expectation, or an exception of the engine."""

    check: str
    summary: str
    evidence: str
    expect: Expect | None = None
    faults: frozenset[str] = frozenset()
    """The kinds of faults active at the violation. `down` and `stop` stand for exited and paused agents."""
    cause: tuple[str, ...] = ()
    """The operations that a wait depends on: without a `kill`, waiting for `3 failed` proves nothing."""

    def is_like(self, other: "Finding") -> bool:
        """Whether another run went wrong in the same way, and not just because more faults were active."""
        if self.check == CRASH:
            return other.check == CRASH and self.summary == other.summary
        return (self.expect, self.cause) == (other.expect, other.cause) and other.faults <= self.faults


def findings(scenario: Scenario, seed: int) -> tuple[Finding, ...]:
    """Play a scenario in the simulator and return its violations. Raises ConfigError."""
    try:
        history = Simulation(scenario, seed).play()
    except BUGS as error:
        last = traceback.extract_tb(error.__traceback__)[-1]
        where = f"{last.filename.rpartition('/')[2]}, {last.name}"
        return (Finding(CRASH, f"{type(error).__name__} in {where}", str(error)),)
    results = []
    for expect, verdict in judge(scenario, history):
        if verdict.outcome is Outcome.VIOLATED and expect.verdict == "holds":
            first = verdict.evidence[0] if verdict.evidence else Evidence(0.0, "")
            faults = _active_faults(history, first.at)
            cause = _cause(history, first, faults) if expect.check == "reached" else ()
            results.append(Finding(expect.check, verdict.summary, first.text, expect, faults, cause))
    return tuple(results)


def _active_faults(history: History, at: float) -> frozenset[str]:
    active = set()
    for record in history.records:
        if record.at > at:
            break
        match record:
            case FaultBegan(words=fault):
                active.add(fault)
            case FaultEnded(words=fault):
                active.discard(fault)
            case Life(agent=agent, what=what):
                active -= {f"stop {agent}", f"down {agent}"}
                if what == "stopped":
                    active.add(f"stop {agent}")
                elif what in ("killed", "ended", "left"):
                    active.add(f"down {agent}")
    return frozenset(fault.split()[0] for fault in active)


def _cause(history: History, failed_wait: Evidence, faults: frozenset[str]) -> tuple[str, ...]:
    """The operations on the members that a wait names, or all joins if it concerns the whole pool."""
    text = failed_wait.text.partition(":")[0]
    if text == "ready":
        return ()
    goal = Goal(text)
    verbs = [goal.kind, *(sorted(faults) if goal.kind == "groups" else ())]
    for command in history.of(Command):
        if command.at > failed_wait.at:
            break
        operation = Operation(command.words)
        if not goal.members:
            verbs += ["join"] * (operation.verb == "join")
        elif operation.verb in (*PROCESS_VERBS, "force-leave", "prune"):
            members = operation.parts.get("MEMBER") or operation.parts["MEMBERS"]
            if _overlap(members, goal.members, history.names):
                verbs.append(operation.verb)
    return tuple(verbs)


def _overlap(first: str, second: str, names: list[str]) -> bool:
    try:
        return not set(select(first, names)).isdisjoint(select(second, names))
    except ConfigError:
        return first == second

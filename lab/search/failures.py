"""The failures of a run, by symptom.

One checker covers several bugs, and one bug shows in many scenarios. So a search tells failures apart only by their
symptoms, such as `running-as-leaving`.
"""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from moot.lab.checks.review import Review
from moot.lab.checks.verdicts import Evidence, Outcome, Verdict
from moot.lab.model import operations as op
from moot.lab.model.goals import Groups, HasStatus
from moot.lab.model.history import History
from moot.lab.model.history.records import Command, Ended, Life, Seen, Waited
from moot.lab.model.scenario import Expect
from moot.lab.model.symptoms import Claim, Symptom, Truth
from moot.lab.runs.library import file_name
from moot.lab.runs.nemesis import KINDS, kind_of
from moot.lab.runs.results import Result


class Failure(Struct, frozen=True):
    """One symptom of a run. If there is no `Symptom`, `name` is that of the checker, or the place of a crash."""

    name: str
    summary: str
    evidence: tuple[Evidence, ...] = ()
    expect: Expect | None = None
    since: float = 0.0
    """When the subject, or the wrong entry about it, last changed. Later operations cannot be the cause."""
    faults: frozenset[str] = frozenset()
    """The kinds of faults active when the violation occurred. `down` means an exited agent, `pause` a paused one."""
    cause: tuple[str, ...] = ()
    """For a failed wait, its kind of goal and the verbs that the goal depends on, such as `failed` and `kill`.

    Shrinking must keep them, because a wait for `3 failed` also fails, trivially, if member 3 is never killed.
    """
    trigger: str = ""
    """The kind of the last operation on the subject until `since`, as the nemesis names it."""

    @property
    def symptom(self) -> Symptom | None:
        """That of the first evidence."""
        return self.evidence[0].symptom if self.evidence else None

    def is_like(self, other: "Failure") -> bool:
        """Whether another run went wrong in the same way, and not just because more faults were active."""
        return (self.name, self.cause) == (other.name, other.cause) and other.faults <= self.faults


def failures_of(result: Result) -> list[Failure]:
    """The failures of a run. Several checkers can report the same symptom."""
    if result.crash:
        return [Failure(file_name(f"crash-{result.crash.where}"), str(result.crash))]
    failed = [(expect, verdict) for expect, verdict in result.verdicts if result.is_failure(expect, verdict)]
    if not (failed or result.is_aborted):
        return []
    review = Review(result.history)
    # a missed goal is usually the effect of another violation
    failed.sort(key=lambda pair: pair[0].check == "reached")
    return [*(failure for pair in failed for failure in _by_symptom(review, *pair)), *_hangs(review)]


def _by_symptom(review: Review, expect: Expect, verdict: Verdict) -> Iterator[Failure]:
    if verdict.outcome is Outcome.HOLDS:
        summary = f"{expect.name} holds, but the scenario expects a violation"
        yield Failure(f"{expect.name}-holds", summary, expect=expect)
        return
    by_name: dict[str, list[Evidence]] = {}
    for piece in verdict.evidence or [Evidence(review.world.end, verdict.summary)]:
        by_name.setdefault(piece.symptom.name if piece.symptom else expect.name, []).append(piece)
    for name, evidence in by_name.items():
        yield _failure(review, name, verdict.summary, evidence, expect)


def _hangs(review: Review) -> Iterator[Failure]:
    """A member that stops answering ends the run, unless it was the lab that stood still."""
    for ended in review.history.of(Ended):
        if ended.unobservable and not review.serious_overloads:
            symptom = Symptom("", ended.unobservable[0], Truth.RUNNING, Claim.UNREADABLE)
            evidence = Evidence(ended.at, ended.abort_reason, ended, symptom)
            yield _failure(review, symptom.name, "a running member stops answering", [evidence], None)


def _failure(review: Review, name: str, summary: str, evidence: Sequence[Evidence], expect: Expect | None) -> Failure:
    first = evidence[0]
    subject = first.symptom.subject if first.symptom else ""
    since = first.at
    if isinstance(first.record, Seen):
        changes = [life.at for life in review.history.of(Life) if life.agent == subject and life.at <= first.at]
        since = max([first.record.at, *changes])
    faults = _active_faults(review, first.at)
    cause = _cause(review.history, first.record, faults) if isinstance(first.record, Waited) else ()
    return Failure(name, summary, tuple(evidence), expect, since, faults, cause, _trigger(review, subject, since))


def _trigger(review: Review, subject: str, since: float) -> str:
    commands = sorted(review.history.of(Command), key=lambda command: command.began)
    operations = [command.operation for command in commands if command.began <= since]
    kinds = [kind_of(operation) for operation in operations if op.names_in(operation)[:1] == [subject]]
    return next((kind for kind in reversed(kinds) if kind in KINDS), "")


def _active_faults(review: Review, at: float) -> frozenset[str]:
    world = review.world
    kinds = {fault.verb for fault in world.faults_at(at)}
    if any(process.is_paused(at) for process in world.processes):
        kinds.add("pause")
    if any(process.ended <= at and not world.process_at(process.agent, at) for process in world.processes):
        kinds.add("down")
    return frozenset(kinds)


def _cause(history: History, failed: Waited, faults: frozenset[str]) -> tuple[str, ...]:
    """Compute `Failure.cause` from the operations on the goal's members, or from joins if the goal names none."""
    if failed.is_startup:
        return ()
    operations = [command.operation for command in history.of(Command) if command.at <= failed.at]
    joins = [operation.verb for operation in operations if isinstance(operation, op.Join)]
    match failed.goal:
        case HasStatus(members, status):
            relevant = [operation for operation in operations if set(members).intersection(_subjects(operation))]
            return (status.value, *(operation.verb for operation in relevant))
        case Groups():
            return ("groups", *sorted(faults), *joins)
        case _:
            return ("agreed", *joins)


def _subjects(operation: op.Operation) -> Sequence[str]:
    """The members whose status an operation changes directly."""
    match operation:
        case op.Kill() | op.Pause() | op.Resume() | op.Leave() | op.StartOperation():
            return operation.members
        case op.ForceLeave(member) | op.Prune(member):
            return member
        case _:
            return ()

"""The checker for accuracy, which is the second property of a failure detector: running members are not accused."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from math import inf

from msgspec.structs import replace

from moot.gossip.faults.model import FORGED_NAMES
from moot.gossip.text import count
from moot.lab.checks.checker import Checker, Count, exceeds
from moot.lab.checks.excuses import Excuse, Excuses, by_cause
from moot.lab.checks.gaps import describe_outsiders
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, holds, too_early, took, unknown, violated, wrong_view
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Observable
from moot.lab.model.history.records import Seen
from moot.lab.model.operations import Flood
from moot.lab.model.symptoms import Truth
from moot.lab.model.views import Status


@dataclass
class _Accusations:
    """The accusations of running members. `excused` counts them by cause."""

    false: list[Seen] = field(default_factory=list)
    excused: Counter[str] = field(default_factory=Counter)
    accuser_unknown: int = 0
    after_cause: dict[tuple[str, str], list[float]] = field(default_factory=dict)
    """The times of the excused accusations whose causes had already ended, for each observer and member."""


class Accuracy(Checker):
    """Running members are rarely accused without cause, and no view lists a member that never existed.

    A false failure is a change from alive to failed, left, leaving or unlisted. `most` limits them in all, `per-view`
    limits them for each observer and member, and `suspicions` limits false suspicions.

    An accusation is excused if, in the last `grace` seconds, the member restarted, was paused or was cut off from the
    observer, or if the observer was paused. A force-leave, prune or clone excuses its removal. Unless `direct-only`
    is set, a third member is an excuse too, if a pause or cut has misled it and it has had a path to the observer
    since. A pause or cut must last `shortest` seconds, by default 1 s times the program's pace. If `healthy-only` is
    set, members that are slow or have a clock fault may be accused too. A drop that blocks a suspicion or its
    refutation excuses a failure, but not the suspicion.
    """

    most: Count = 0
    per_view: Count | None = None
    suspicions: Count | None = None
    healthy_only: bool = False
    direct_only: bool = False
    grace: Seconds = 30.0
    shortest: Seconds | None = None

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS] if self.suspicions is None else [Observable.MEMBERS, Observable.SUSPICIONS]

    def judge(self, run: Timeline) -> Verdict:
        watched = run.view_count()
        if not watched:
            return unknown("no agent observed another one")
        if self.shortest is not None:
            run = run.with_shortest(self.shortest)
        excuses = Excuses(run, self.grace, unhealthy=self.healthy_only)
        find_excuse = excuses.find_direct if self.direct_only else excuses.find
        failures = _sort(run, run.accusations, find_excuse)
        suspicions = _sort(run, (seen for spans in run.suspicions.values() for _, seen in spans), find_excuse)
        phantoms = list(_phantoms(run))
        figures = {
            "false_failures": len(failures.false),
            "false_suspicions": len(suspicions.false),
            "excused": failures.excused.total(),
            "accuser_unknown": failures.accuser_unknown,
            "longest": max((_lasted(run, seen) for seen in failures.false), default=0.0),
            "watched": watched,
        }
        if not any(Observable.SUSPICIONS in run.coverage[agent].observables for agent in run.observers):
            del figures["false_suspicions"]
        parts = [f"{count(len(failures.false), 'false failure')} in {count(watched, 'view')}"]
        if suspicions.false:
            parts.append(count(len(suspicions.false), "false suspicion"))
        if phantoms:
            parts.append(f"{count(len(phantoms), 'view')} of a member that never existed")
        evidence = [_evidence(run, seen) for seen in self._too_many(failures.false, suspicions.false)] + phantoms
        summary = ", ".join(parts)
        calm_at = self._calm_at(failures)
        if evidence:
            verdict = violated(summary, evidence, **figures)
        elif calm_at > run.end:
            verdict = too_early(f"{summary}, but the run ended while a view was still flapping", calm_at, **figures)
        else:
            verdict = holds(summary, **figures)
        return verdict.noting(*self._remarks(run, failures, suspicions))

    def _calm_at(self, failures: _Accusations) -> float:
        """The time at which each view that keeps accusing a member has been quiet for twice its last interval.

        Otherwise a run could end within the grace period of a view that never stops flapping.
        """
        repeated = [times for times in failures.after_cause.values() if len(times) > 1]
        return max((times[-1] + min(self.grace, 2 * (times[-1] - times[-2])) for times in repeated), default=0.0)

    def _too_many(self, failures: list[Seen], suspicions: list[Seen]) -> list[Seen]:
        """The false accusations that exceed a bound."""
        if not exceeds(len(failures), self.most):
            by_view = Counter((seen.observer, seen.subject) for seen in failures)
            failures = [seen for seen in failures if exceeds(by_view[seen.observer, seen.subject], self.per_view)]
        return failures + suspicions if exceeds(len(suspicions), self.suspicions) else failures

    def _remarks(self, run: Timeline, failures: _Accusations, suspicions: _Accusations) -> Iterator[str]:
        yield from by_cause(failures.excused, "excused by")
        if failures.accuser_unknown:
            yield f"{failures.accuser_unknown} excused, accuser unknown"
        if self.suspicions is not None and (excused := suspicions.excused.total() + suspicions.accuser_unknown):
            yield f"{count(excused, 'suspicion')} excused"
        if forged := _forged(run):
            yield f"{count(len(forged), 'member')} forged by a flood"
        yield describe_outsiders(run)


def _sort(run: Timeline, accusations: Iterable[Seen], find_excuse: Callable[[Seen], Excuse | None]) -> _Accusations:
    found = _Accusations()
    for seen in accusations:
        if not _is_untrue(run, seen):
            continue
        excuse = find_excuse(seen)
        if excuse is None:
            found.false.append(seen)
            continue
        if excuse.is_certain:
            found.excused[excuse.cause.text] += 1
        else:
            found.accuser_unknown += 1
        if excuse.cause.span.ended < seen.at:
            found.after_cause.setdefault((seen.observer, seen.subject), []).append(seen.at)
    return found


def _is_untrue(run: Timeline, seen: Seen) -> bool:
    """Whether an observer that is not on its way out accuses a process that is not on its way out either."""
    observer = run.life_at(seen.observer, seen.at)
    if observer is None or observer.leaving_at <= seen.at or run.is_old_address(seen.subject, seen.address, seen.at):
        return False
    lives = [life for life in run.lives_by_member.get(seen.subject, ()) if life.covers(seen.at)]
    return bool(lives) and all(seen.at < life.leaving_at for life in lives)


def _forged(run: Timeline) -> set[str]:
    has_flood = any(isinstance(fault, Flood) for _, fault in run.faults)
    return run.subjects().intersection(FORGED_NAMES) if has_flood else set()


def _phantoms(run: Timeline) -> Iterator[Evidence]:
    """Yield evidence for each view that lists a member as alive that never existed."""
    invented = run.subjects().difference(run.lives_by_member, run.history.names, run.outsiders, _forged(run))
    for (_, subject), changes in run.views.items() if invented else ():
        if subject in invented and (alive := [seen for seen in changes if seen.status is Status.ALIVE]):
            yield wrong_view(alive[0].at, alive[0], Truth.NONEXISTENT)


def _lasted(run: Timeline, accusation: Seen) -> float:
    """For how many seconds a view kept up an accusation."""
    course = run.course(accusation.observer, accusation.subject, accusation.at, inf)
    cleared = (span.began for span, seen in course if seen.status is Status.ALIVE and not seen.suspected)
    return next(cleared, inf) - accusation.at


def _evidence(run: Timeline, seen: Seen) -> Evidence:
    evidence = wrong_view(seen.at, seen, Truth.RUNNING)
    parts = [evidence.text]
    if seen.accuser:
        parts.append(f"accused by {seen.accuser}")
    if seen.confirmed:
        parts.append(f"confirmed by {count(seen.confirmed, 'other')}")
    refuted_at = [
        refuted.at
        for refuted in run.refutations.get(seen.subject, [])
        if refuted.at >= seen.at and refuted.incarnation > (seen.incarnation or 0)
    ]
    if refuted_at:
        parts.append(f"refuted after {took(refuted_at[0] - seen.at)}")
    elif seen.subject in run.coverage and Observable.INCARNATIONS in run.coverage[seen.subject].observables:
        parts.append("never refuted")
    lasted = _lasted(run, seen)
    parts.append(f"alive again after {took(lasted)}" if lasted < inf else "never alive again")
    return replace(evidence, text=", ".join(parts))

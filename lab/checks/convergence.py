"""The checker for agreement between views. `moot.lab.model.views` defines what it means to agree."""

from bisect import bisect_right
from collections import Counter
from collections.abc import Set
from itertools import pairwise
from math import inf, nextafter
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec.structs import replace

from moot.gossip.faults.model import FORGED_NAMES
from moot.gossip.text import count, natural
from moot.lab.checks.checker import Checker
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, holds, too_early, took, unknown, violated
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Observable
from moot.lab.model.history.records import RESOLUTION, Command, FaultBegan, FaultEnded, Life, LifeEvent, Record
from moot.lab.model.operations import ForceLeave, Join, Prune
from moot.lab.model.views import is_settled

NAMES_MAX: Final = 3
"""How many external members a summary names."""


class Agreement(NamedTuple):
    """When the observers came to agree for good. If they did not, `at` is `inf`, and `dispute` says about what."""

    at: float
    dispute: str


class AgreementChecker(Checker):
    """The base of checkers which require that connected agents agree `within` seconds after each disturbance."""

    within: Seconds = 60.0

    def _agreement(self, run: Timeline, connected: Set[str], at: float, until: float) -> Agreement:
        """Follow the observers among the connected agents from one disturbance to the next."""
        raise NotImplementedError

    def _judge_agreement(self, run: Timeline, subject: str) -> Verdict:
        """`subject` is what must agree, as a plural noun."""
        disturbances = _disturbances(run)
        late = []
        settled = []
        decided_at = None
        for at, following in pairwise([*sorted(disturbances), inf]):
            connected = _agents_that_must_agree(run, at)
            if connected.isdisjoint(run.observers):
                continue
            until = min(following, run.end)
            agreement = self._agreement(run, connected, at, until)
            if at < until and agreement.at - at <= self.within:
                settled.append(agreement.at - at)
            elif until - at >= self.within:
                text = f"no agreement; {agreement.dispute}"
                if agreement.at < inf:
                    text = f"{subject} agreed {took(agreement.at - at)} after the last disturbance"
                late.append(Evidence(at + self.within, text, disturbances[at]))
            elif until == run.end:
                decided_at = at + self.within
        slowest = max(settled, default=0.0)
        if late:
            return violated(f"{subject} did not agree within {took(self.within)}", late, slowest=slowest)
        if not disturbances:
            return unknown("there was no disturbance")
        if decided_at is not None:
            return too_early("the run ended too early after the last disturbance; increase `settle`", decided_at)
        if not settled:
            return unknown("faults and disturbances left no time to agree")
        summary = f"{subject} agreed at most {took(slowest)} after a disturbance"
        return holds(summary, slowest=slowest, times=len(settled))


class Convergence(AgreementChecker):
    """After a disturbance, views agree on the running members in at most `within` seconds, and stay in agreement.

    Disturbances are joins, force-leaves, prunes, faults that begin or end, and agents starting, pausing or exiting.
    Each restarts the clock. If `listed` is set, views must also agree about members that are gone. Paused agents are
    ignored, and so are members that the cluster did not start.

    Only faults that separate running agents excuse disagreement. Two agents are separated if both UDP and TCP are
    blocked in at least one direction, by a partition, a cut or a loss of 100%. If a minority is cut off completely,
    the majority must still agree. Any other separation excuses all views, because accusations spread by gossip.
    """

    listed: bool = False

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        verdict = self._judge_agreement(run, "views")
        if external := sorted(_external(run), key=natural):
            names = ", ".join(external) if len(external) <= NAMES_MAX else count(len(external), "member")
            return replace(verdict, summary=f"{verdict.summary}, ignoring {names}, which the cluster did not start")
        return verdict

    def _agreement(self, run: Timeline, connected: Set[str], at: float, until: float) -> Agreement:
        observers = {agent for agent in run.observers if agent in connected}
        member_of = {life.agent: life.member for life in run.lifetimes if life.covers(at)}
        running = {member_of[agent] for agent in connected}
        down = run.subjects() - set(member_of.values()) - _external(run)
        statuses = {
            subject: {observer: run.status(observer, subject, at) for observer in observers}
            for subject in (running - run.always_alive(observers)) | down
        }

        def is_disputed(subject: str) -> bool:
            different = set(statuses[subject].values())
            return not is_settled(different, is_running=subject in running) or (self.listed and len(different) > 1)

        disputed = {subject for subject in statuses if is_disputed(subject)}
        agreed_at = inf if disputed else at
        for seen in run.changes[bisect_right(run.changes, at, key=attrgetter("at")) :]:
            belongs_to_next_disturbance = seen.at == until and until < run.end
            if seen.at > until or belongs_to_next_disturbance:
                break
            if seen.observer not in observers or seen.subject not in statuses:
                continue
            statuses[seen.subject][seen.observer] = seen.status
            if is_disputed(seen.subject):
                disputed.add(seen.subject)
            else:
                disputed.discard(seen.subject)
            agreed_at = inf if disputed else min(agreed_at, seen.at)
        if not disputed:
            return Agreement(agreed_at, "")
        member = min(disputed)
        counts = sorted(Counter(statuses[member].values()).items())
        opinions = ", ".join(f"{status} in {count(views, 'view')}" for status, views in counts)
        return Agreement(inf, f"{member} is {opinions}")


def _external(run: Timeline) -> set[str]:
    """The real members that the cluster did not start. The history does not say when they were running."""
    return run.subjects().difference(run.lives_by_member, run.history.names, FORGED_NAMES)


def _disturbances(run: Timeline) -> dict[float, Record]:
    """The records that restart the clock, keyed by time. The starts before the first operation are not included."""
    disturbances: dict[float, Record] = {}
    first = inf
    for record in run.history.records:
        match record:
            case Life(what=LifeEvent.STARTED):
                disturbances[record.at] = record
            case Life() | FaultBegan() | FaultEnded():
                disturbances[record.at] = record
                first = min(first, record.at)
            case Command():
                if isinstance(record.operation, Join | ForceLeave | Prune):
                    disturbances[record.began] = record
                first = min(first, record.began - RESOLUTION)
    return {at: record for at, record in disturbances.items() if at >= first}


def _agents_that_must_agree(run: Timeline, at: float) -> Set[str]:
    """The agents whose views of each other must converge after a disturbance at this time."""
    after = nextafter(at, inf)
    period = next(run.periods(after, after))
    awake = frozenset(agent for agent in run.running(at) if run.runs(agent, after, after))
    if not period.has_cuts:
        return awake
    largest = max((awake - period.cuts(agent).both_ways for agent in awake), key=len, default=awake)
    rest = awake - largest
    is_clean_split = all(awake & period.cuts(agent).either_way == rest for agent in largest)
    return largest if is_clean_split and len(rest) < len(largest) else frozenset()

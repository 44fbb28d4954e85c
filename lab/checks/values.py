"""The checkers for the values that a recipe names, such as the leader."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from functools import cache
from itertools import pairwise
from math import inf
from operator import itemgetter
from typing import NamedTuple

from moot.gossip.text import count
from moot.lab.checks.agreement import AgreementChecker, Dispute, Examination
from moot.lab.checks.checker import Checker, Count
from moot.lab.checks.gaps import doubted, only_default, reporters, unreadable_value, value_gaps, while_running
from moot.lab.checks.run import ready_at
from moot.lab.checks.timeline import Lifetime, Span, Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, holds, too_early, took, unknown, violated
from moot.lab.model.amounts import Seconds
from moot.lab.model.connectivity import Connectivity
from moot.lab.model.coverage import Observable
from moot.lab.model.history.records import Value
from moot.lab.model.symptoms import Claim, Symptom, Truth
from moot.lab.model.values import named_by


class SameValue(AgreementChecker):
    """At most `within` seconds after a disturbance, a connected majority reports the same value, and keeps doing so.

    `name` is a key of the recipe's `[values]`. The value must not be empty, and must be `equals` if that is set. If
    it has the name, address or id of one member, that member must be running and within reach.

    Members are compared if they run the same program in the same pool, region and datacenter. While any port is
    blocked between some of them, one majority whose members all reach each other must agree.
    """

    name: str = "leader"
    equals: str | None = None

    def needs(self) -> list[Observable]:
        return [Observable.VALUES]

    def judge(self, run: Timeline) -> Verdict:
        if (doubt := only_default(run, self.name)) is not None:
            return doubt
        values = [record for record in run.history.of(Value) if record.name == self.name and record.value]
        if not values:
            known = ", ".join(run.value_names) or "none"
            return unknown(f"no member reported a value for `{self.name}`; the values are: {known}")
        verdict = self._judge_agreement(run, f"values of {self.name}")
        if verdict:
            last = values[-1].value or ""
            remark = "" if self.equals or named_by(last, run.lifetimes) else ", which names no member"
            verdict = verdict.noting(f"the last one was {last!r}{remark}")
        return doubted(verdict, unreadable_value(run, self.name))

    def _examine(self, run: Timeline, window: Span) -> Examination:
        at = window.began
        faults = run.lasting_faults_at(at)
        links = run.links(faults, any_block=True)
        awake = run.awake(at)
        unreadable = {agent for agent, gap in value_gaps(run, self.name) if self._hides_outcome(run, gap, window)}
        found = Examination()
        for lives in self._systems(run, window):
            voters = {life.agent for life in lives if life.covers(at)} & awake
            size = len({life.member for life in lives})
            majority = links.clique(voters)
            found.is_partial |= len(majority) < sum(life.covers(at) for life in lives)
            if 2 * len(majority) > size and not majority <= unreadable:
                found.is_empty = False
                vote = _Vote(self, run, at, links, run.links(faults), voters, voters & unreadable, size)
                found.disputes += vote.last_disputes(window)
        return found

    def _systems(self, run: Timeline, window: Span) -> Iterator[list[Lifetime]]:
        """Yield the latest processes of the members that should have the same value, without those that have left."""
        for pool in run.pools_before(window.ended).split(reporters(run, self.name)):
            systems: dict[tuple[str, str], list[Lifetime]] = {}
            for agent in pool:
                lives = [life for life in run.lives[agent] if life.began <= window.began]
                if lives and lives[-1].leaving_at > window.began:
                    systems.setdefault((run.coverage[agent].program, lives[-1].location), []).append(lives[-1])
            yield from systems.values()


class _Flaw(NamedTuple):
    reason: str
    subject: str
    truth: Truth
    claim: Claim


@dataclass
class _Vote:
    """The `voters` are the running members of a system with `size` members, after the disturbance at time `at`.

    `intact` are the links on which nothing is blocked, and `working` those that still carry gossip.
    """

    checker: SameValue
    run: Timeline
    at: float
    intact: Connectivity
    working: Connectivity
    voters: set[str]
    unreadable: set[str]
    size: int

    def __post_init__(self) -> None:
        self._flaw = cache(self._find_flaw)

    def last_disputes(self, window: Span) -> list[Dispute]:
        """The disputes just before the voters agreed for good, or at the end of the window if they did not."""
        last: list[Dispute] = []
        for span, values in self._states(window):
            if not self._has_majority(values):
                last = [Dispute(span, evidence) for evidence in self._dissent(span.began, values)]
        return last

    def _states(self, window: Span) -> Iterator[tuple[Span, Mapping[str, Value]]]:
        """Yield the latest values of the voters after each change. A value outlasts a poll that fails."""
        values: dict[str, Value] = {}
        began = window.began
        for record in self.run.history.of(Value):
            if record.name != self.checker.name or record.agent not in self.voters or record.value is None:
                continue
            if record.at >= window.ended:
                break
            if record.at > began:
                yield Span(began, record.at), values
                began = record.at
            if self.run.life_at(record.agent, record.at) is self.run.life_at(record.agent, self.at):
                values[record.agent] = record
        yield Span(began, inf), values

    def _has_majority(self, values: Mapping[str, Value]) -> bool:
        """Whether a majority has one correct value, and every voter that reaches all of it belongs to it."""
        for value in {record.value for record in values.values()}:
            if value and self._flaw(value) is None:
                holders = {agent for agent, record in values.items() if record.value == value} | self.unreadable
                clique = self.intact.clique(holders)
                is_maximal = all(clique & self.intact.cuts(agent).either_way for agent in self.voters - holders)
                if is_maximal and 2 * len(clique) > self.size:
                    return True
        return False

    def _dissent(self, at: float, values: Mapping[str, Value]) -> Iterator[Evidence]:
        name = self.checker.name
        agents = sorted(self.intact.clique(self.voters) - self.unreadable)
        texts = {agent: values[agent].value if agent in values else None for agent in agents}
        correct = Counter(text for text in texts.values() if text and self._flaw(text) is None)
        usual = next((text for text, _ in correct.most_common(1)), None)
        for agent, text in texts.items():
            symptom = Symptom(agent, name, Truth.CONNECTED, Claim.DIFFERENT)
            if not text:
                problem = f"{agent} has no {name}"
                symptom = Symptom(agent, name, Truth.CONNECTED, Claim.EMPTY)
            elif flaw := self._flaw(text):
                problem = f"{agent} has the {name} {text!r}, {flaw.reason}"
                symptom = Symptom(agent, flaw.subject, flaw.truth, flaw.claim)
            elif text != usual:
                problem = f"{agent} has the {name} {text!r}, but others have {usual!r}"
            else:
                continue
            yield Evidence(at, problem, values.get(agent), symptom)

    def _find_flaw(self, value: str) -> _Flaw | None:
        """Why a value is wrong even if all members report it."""
        if self.checker.equals not in (None, value):
            return _Flaw(f"not {self.checker.equals!r}", self.checker.name, Truth.CONNECTED, Claim.DIFFERENT)
        named = named_by(value, self.run.lifetimes)
        if not named:
            return None
        member = named[0].member
        truth = self.run.truth(member, self.at)
        current = [life.agent for life in named if life.covers(self.at)]
        if truth is Truth.RUNNING and not current:
            return _Flaw(f"an address that {member} has left", member, truth, Claim.OLD_ADDRESS)
        if truth is Truth.RUNNING:
            majority = self.intact.clique(self.voters)
            if any(majority - self.working.cuts(agent).either_way for agent in current):
                return None
            truth = Truth.UNREACHABLE
        return _Flaw(f"although {member} {truth.predicate}", member, truth, Claim.NAMED)


class AtMost(Checker):
    """At most `most` members have the value `equals` at the same time, except for `grace` seconds in a row.

    `name` is a key of the recipe's `[values]`. Paused members do not count, but faults excuse nothing: two leaders on
    both sides of a partition are a violation. Members are counted together if they run the same program in the same
    pool, region and datacenter.
    """

    name: str = "role"
    equals: str = "leader"
    most: Count = 1
    grace: Seconds = 1.0

    def needs(self) -> list[Observable]:
        return [Observable.VALUES]

    def judge(self, run: Timeline) -> Verdict:
        if (doubt := only_default(run, self.name)) is not None:
            return doubt
        held = list(self._held(run))
        if not held and (self.most or self.name not in run.value_names):
            return unknown(f"no member ever had the {self.name} {self.equals!r}")
        excesses = [excess for system in self._systems(run) for excess in self._excesses(held, system)]
        gaps = value_gaps(run, self.name, longer_than=-inf)
        evidence = []
        for span, agents in excesses:
            if span.seconds > self.grace and not run.excusing_overloads(span.began - self.grace, span.ended):
                text = f"{', '.join(agents)} had the {self.name} {self.equals!r}, for {took(span.seconds)}"
                # A member that was unreadable at the end may have given up the value earlier.
                unsure = [agent for agent, gap in gaps if agent in agents and gap.overlaps(span.ended, span.ended)]
                symptom = Symptom((unsure or agents)[-1], self.name, Truth.RUNNING, Claim.REPEATED)
                evidence.append(Evidence(span.began, text, symptom=symptom))
        longest = max((span.seconds for span, _ in excesses), default=0.0)
        limit = f"{count(self.most, 'member')} had the {self.name} {self.equals!r}"
        if evidence:
            return violated(f"more than {limit}", evidence, longest=longest)
        if ongoing := [span.began for span, _ in excesses if span.ended == run.end]:
            return too_early(f"the run ended while more than {limit}", max(ongoing) + self.grace + run.polling)
        verdict = holds(f"at most {limit}", longest=longest)
        verdict = verdict.noting(f"more did for up to {took(longest)}, as allowed" if excesses else "")
        return doubted(verdict, unreadable_value(run, self.name, self.grace))

    def _systems(self, run: Timeline) -> Iterator[set[str]]:
        for pool in run.pools_before(inf).split(reporters(run, self.name)):
            systems: dict[tuple[str, str], set[str]] = {}
            for agent in pool:
                systems.setdefault((run.coverage[agent].program, run.lives[agent][-1].location), set()).add(agent)
            yield from systems.values()

    def _held(self, run: Timeline) -> Iterator[tuple[str, Span]]:
        """Yield the intervals in which a running member had the value. A value outlasts a brief gap."""
        since = ready_at(run.history)  # before that, each member may lead a pool of its own
        values = [value for value in run.history.of(Value) if value.name == self.name and value.value is not None]
        gaps = value_gaps(run, self.name)
        for life in run.lifetimes:
            changes = [(each.at, each.value) for each in values if each.agent == life.agent and life.covers(each.at)]
            changes += [(gap.began, None) for agent, gap in gaps if agent == life.agent and life.covers(gap.began)]
            for (began, value), (ended, _) in pairwise([*sorted(changes, key=itemgetter(0)), (inf, None)]):
                if value == self.equals:
                    yield from (
                        (life.agent, span) for span in while_running(run, life, Span(max(began, since), ended))
                    )

    def _excesses(self, held: Sequence[tuple[str, Span]], system: Set[str]) -> list[tuple[Span, list[str]]]:
        """The unbroken intervals in which too many members had the value, each with the first such members."""
        spans = [(agent, span) for agent, span in held if agent in system]
        found: list[tuple[Span, list[str]]] = []
        for began, ended in pairwise(sorted({at for _, span in spans for at in span})):
            agents = [agent for agent, span in spans if span.covers(began)]
            if len(agents) <= self.most:
                continue
            if found and found[-1][0].ended == began:
                earlier, agents = found.pop()
                found.append((Span(earlier.began, ended), agents))
            else:
                found.append((Span(began, ended), agents))
        return found

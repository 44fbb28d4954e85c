"""The checkers for the values that a recipe names, such as the leader."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import pairwise
from math import inf
from operator import attrgetter, itemgetter
from typing import NamedTuple

from moot.common.text import count
from moot.lab.checks.checker import Checker, Count
from moot.lab.checks.context import CheckContext
from moot.lab.checks.gaps import only_default, reporters, unreadable_value, value_gaps, while_running, with_caveat
from moot.lab.checks.properties import CheckWindow, Exemption, Precondition, Property, TimeLimit, WrongSpan, evaluate
from moot.lab.checks.verdicts import Evidence, Verdict, WrongAnswer, failed, inconclusive, not_yet_due, passed, took
from moot.lab.history.capabilities import Observable
from moot.lab.history.records import Value
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.history.values import abbreviated
from moot.lab.language.amounts import Seconds
from moot.lab.world.electorates import Electorate, LeaderScope
from moot.lab.world.epochs import Epoch
from moot.lab.world.excuses import clones_among
from moot.lab.world.interval_tree import IntervalTree
from moot.lab.world.processes import Process, Span
from moot.lab.world.values import named_by
from moot.lab.world.world import World


class SameValue(Checker):
    """At most `within` seconds after a disturbance, a connected majority reports the same value, and keeps doing so.

    With the defaults, this finds members that disagree on their leader.

    `name` is a key of the recipe's `[values]`. Agreement is not enough: the value must not be empty, and must match
    `equals` if you set that. If it names a member, that member must be running and within reach.

    Nothing is checked while there is no majority. If your program need not agree during faults, set `calm_only`. The
    check then waits until all servers run, and no fault or pause is left.
    """

    within: Seconds = 60.0
    name: str = "leader"
    equals: str | None = None
    calm_only: bool = False

    def needs(self) -> list[Observable]:
        return [Observable.VALUES]

    def judge(self, context: CheckContext) -> Verdict:
        if (caveat := only_default(context, self.name)) is not None:
            return caveat
        values = [record.text for record in context.history.of(Value) if record.name == self.name and record.text]
        if not values:
            known = ", ".join(context.value_names) or "none"
            return inconclusive(
                f"no member reported a value for `{self.name}`; the values are: {known}. Check the recipe."
            )
        evaluation = evaluate(context, [MajorityAgrees(context, self)], TimeLimit(self.within))
        subject = f"values of {self.name}"
        remark = "" if self.equals or named_by(values[-1], context.world.processes) else ", which names no member"
        success = passed(
            f"the judged {subject} agreed at most {took(evaluation.slowest)} after a disturbance",
            slowest=evaluation.slowest,
        )
        verdict = evaluation.verdict_at_end(
            success.noting(f"the last one was {abbreviated(values[-1])!r}{remark}"),
            failure=f"{subject} did not converge within {took(self.within)}",
        )
        return with_caveat(verdict, unreadable_value(context, self.name))


class MajorityAgrees(Property[str]):
    """Each member of a connected majority reports the same correct value. The subject is the name of the value."""

    def __init__(self, context: CheckContext, checker: SameValue) -> None:
        super().__init__(context)
        self._name = checker.name
        self._calm_only = checker.calm_only
        self._servers = {process.member for process in self.world.processes if process.votes}
        self._reporters = {process.agent for process in reporters(context, checker.name)}
        self._gaps: Callable[[Process], list[Span]] = cache(partial(value_gaps, context, name=checker.name))
        self._dissent: Callable[[Epoch, Electorate], dict[str, list[WrongSpan]]] = cache(
            lambda epoch, electorate: _Vote(checker, self.world, epoch, electorate, self._gaps).dissent()
        )

    def subjects(self, observer: str) -> Iterable[str]:
        return [self._name] if observer in self._reporters else []

    def precondition(self, epoch: Epoch, observer: Process, subject: str) -> Precondition:
        electorate = epoch.electorate_of(observer.agent)
        if self._calm_only and not (epoch.is_calm and self._servers <= epoch.agents_up):
            return Exemption("a fault or a missing server")
        if observer.agent in electorate.majority:
            return self.noise_in(epoch, observer) or epoch.disturbance
        return Exemption("a missing majority") if observer.votes else None

    def wrong_spans(self, window: CheckWindow, subject: str) -> Iterator[WrongSpan]:
        agent = window.observer.agent
        for span, describe, _ in self._dissent(window.epoch, window.epoch.electorate_of(agent)).get(agent, ()):
            if span.ended > window.span.began:
                yield WrongSpan(Span(span.began, span.ended if span.ended < window.span.ended else inf), describe)

    def gaps(self, observer: Process) -> Sequence[Span]:
        return self._gaps(observer)


class _WrongValue(NamedTuple):
    reason: str
    subject: str
    truth: Truth
    claim: Claim


class _Vote:
    """The values of one electorate during one epoch."""

    def __init__(
        self,
        checker: SameValue,
        world: World,
        epoch: Epoch,
        electorate: Electorate,
        gaps: Callable[[Process], list[Span]],
    ) -> None:
        self._checker = checker
        self._world = world
        self._epoch = epoch
        self._electorate = electorate
        self._unreadable = {
            agent for agent in electorate.available if any(gap.overlaps(*epoch.span) for gap in gaps(epoch.up[agent]))
        }
        """The voters whose value could not be read. They are assumed to agree."""
        self._wrong_value = cache(self._find_wrong_value)

    def dissent(self) -> dict[str, list[WrongSpan]]:
        """The times at which each voter kept the majority from agreeing."""
        found: dict[str, list[WrongSpan]] = {}
        for span, values in self._states():
            for agent, answer in () if self._has_majority(values) else self._dissenters(values):
                found.setdefault(agent, []).append(WrongSpan(span, partial(WrongAnswer, *answer)))
        return found

    def _states(self) -> Iterator[tuple[Span, Mapping[str, Value]]]:
        """Yield the latest values of the voters after each change. A value outlasts a poll that fails."""
        processes = (self._epoch.up[agent] for agent in sorted(self._electorate.available))
        changes = [
            value for process in processes for value in process.values_during(self._checker.name, self._epoch.span)
        ]
        values: dict[str, Value] = {}
        began = self._epoch.began
        for value in sorted(changes, key=attrgetter("at")):
            if value.at > began:
                yield Span(began, value.at), values
                began = value.at
            values[value.agent] = value
        yield Span(began, inf), values

    def _has_majority(self, values: Mapping[str, Value]) -> bool:
        """Whether a majority has one correct value, and every voter that reaches all of it belongs to it."""
        links = self._epoch.intact_links
        for value in {record.text for record in values.values()}:
            if value and self._wrong_value(value) is None:
                holders = {agent for agent, record in values.items() if record.text == value} | self._unreadable
                clique = links.clique(holders)
                is_maximal = all(
                    clique & links.cuts(agent).either_way for agent in self._electorate.available - holders
                )
                if is_maximal and self._electorate.is_majority(clique):
                    return True
        return False

    def _dissenters(self, values: Mapping[str, Value]) -> Iterator[tuple[str, WrongAnswer]]:
        name = self._checker.name
        agents = sorted(self._electorate.majority - self._unreadable)
        texts = {agent: values[agent].text if agent in values else None for agent in agents}
        correct = Counter(text for text in texts.values() if text and self._wrong_value(text) is None)
        usual = next((text for text, _ in correct.most_common(1)), "")
        for agent, text in texts.items():
            symptom = Symptom(agent, name, Truth.CONNECTED, Claim.DIFFERENT)
            if not text:
                contrast = ""
                symptom = Symptom(agent, name, Truth.CONNECTED, Claim.EMPTY)
            elif wrong_value := self._wrong_value(text):
                contrast = wrong_value.reason
                symptom = Symptom(agent, wrong_value.subject, wrong_value.truth, wrong_value.claim)
            elif text != usual:
                contrast = f"but others reported {abbreviated(usual)!r}"
            else:
                continue
            what = f"{agent} reported the {name} {abbreviated(text)!r}" if text else f"{agent} reported no {name}"
            yield agent, WrongAnswer(what, contrast, values.get(agent), symptom)

    def _find_wrong_value(self, value: str) -> _WrongValue | None:
        """Why a value is wrong even if all members report it."""
        if self._checker.equals not in (None, value):
            return _WrongValue(
                f"but it should be {self._checker.equals!r}", self._checker.name, Truth.CONNECTED, Claim.DIFFERENT
            )
        named = named_by(value, self._world.processes)
        if not named:
            return None
        member = named[0].member
        truth = self._epoch.truth(member)
        current = [process.agent for process in named if process.covers(self._epoch.began)]
        if truth is Truth.RUNNING and not current:
            return _WrongValue(f"although {member} had left that address", member, truth, Claim.OLD_ADDRESS)
        if truth is Truth.RUNNING:
            majority = self._electorate.majority
            if any(majority - self._epoch.links.cuts(agent).either_way for agent in current):
                return None
            truth = Truth.UNREACHABLE
        return _WrongValue(f"although {member} {truth.past_predicate}", member, truth, Claim.NAMED)


class AtMost(Checker):
    """At most `max_members` members have the value `equals` at the same time, except for `grace` seconds in a row.

    With the defaults, this finds two leaders: it fails if moot-1 and moot-3 both lead for 2 s. A partition is no
    excuse. If your old leader needs time to step down, raise `grace`.

    `name` is a key of the recipe's `[values]`. Each program, pool and location is counted separately.
    Paused members do not count. Nothing is checked while a member has a clone, which can vote a second time.
    """

    name: str = "role"
    equals: str = "leader"
    max_members: Count = 1
    grace: Seconds = 1.0

    def needs(self) -> list[Observable]:
        return [Observable.VALUES]

    def judge(self, context: CheckContext) -> Verdict:
        if (caveat := only_default(context, self.name)) is not None:
            return caveat
        spans = [
            (process, span)
            for process in reporters(context, self.name)
            for span in spans_with_value(context, process, self.name, self.equals)
        ]
        if not spans and (self.max_members or self.name not in context.value_names):
            return never_had(self.name, self.equals)
        excesses = self._excesses(context, spans)
        excesses = [(span, processes) for span, processes in excesses if _has_unique_names(context.world, span)]
        evidence = [
            self._evidence(context, span, processes)
            for span, processes in excesses
            if span.seconds > self.grace and not self._is_due_to_lab(context, span)
        ]
        longest = max((span.seconds for span, _ in excesses), default=0.0)
        limit = f"{count(self.max_members, 'member')} had the {self.name} {self.equals!r}"
        if evidence:
            return failed(f"more than {limit}", evidence, longest=longest)
        if ongoing := [span.began for span, _ in excesses if span.ended == context.world.end]:
            return not_yet_due(f"the run ended while more than {limit}", max(ongoing) + self.grace + context.polling)
        verdict = passed(f"at most {limit}", longest=longest)
        verdict = verdict.noting(f"more did for up to {took(longest)}, as allowed" if excesses else "")
        return with_caveat(verdict, unreadable_value(context, self.name, self.grace))

    def _is_due_to_lab(self, context: CheckContext, span: Span) -> bool:
        return context.excuses_overloads and bool(context.overloads_behind_problem(span, self.grace))

    def _excesses(
        self, context: CheckContext, spans: Sequence[tuple[Process, Span]]
    ) -> list[tuple[Span, list[Process]]]:
        """The unbroken intervals in which too many members had the value, each with the first such members."""
        found: list[tuple[Span, list[Process]]] = []
        tree = IntervalTree((span, process) for process, span in spans)
        marks = {at for _, span in spans for at in span} | {epoch.began for epoch in context.epochs}
        for began, ended in pairwise(sorted(marks)):
            leader_scope_of = partial(context.epochs.electorates.scope_of, context.epochs.at(began))
            holders: dict[LeaderScope, list[Process]] = {}
            for process in (process for span, process in tree.overlapping(began, began) if span.covers(began)):
                holders.setdefault(leader_scope_of(process.agent), []).append(process)
            crowded = {scope: processes for scope, processes in holders.items() if len(processes) > self.max_members}
            for index, (span, first) in enumerate(found):
                if span.ended == began and (scope := leader_scope_of(first[0].agent)) in crowded:
                    del crowded[scope]
                    found[index] = Span(span.began, ended), first
            found += [(Span(began, ended), processes) for processes in crowded.values()]
        return found

    def _evidence(self, context: CheckContext, span: Span, processes: Sequence[Process]) -> Evidence:
        agents = ", ".join(process.agent for process in processes)
        # A member that was unreadable at the end may have given up the value earlier.
        unsure = [
            process
            for process in processes
            if any(gap.overlaps(span.ended, span.ended) for gap in value_gaps(context, process, self.name, -inf))
        ]
        symptom = Symptom((unsure or processes)[-1].agent, self.name, Truth.RUNNING, Claim.REPEATED)
        text = f"{agents} had the {self.name} {self.equals!r} for {took(span.seconds)}"
        text += f" (limit: {count(self.max_members, 'member')}, or more for {took(self.grace)})"
        lasted = span.seconds if span.ended < context.world.end else None
        return Evidence(span.began, text, symptom=symptom, lasted=lasted)


def spans_with_value(context: CheckContext, process: Process, name: str, equals: str) -> Iterator[Span]:
    """Yield the intervals in which a running process had a value. A value outlasts a brief gap."""
    since = context.world.ready_at  # before that, each member may lead a pool of its own
    values = process.values.get(name, ())
    changes: list[tuple[float, str | None]] = [(each.at, each.text) for each in values if each.text is not None]
    changes += [(gap.began, None) for gap in value_gaps(context, process, name)]
    for (began, value), (ended, _) in pairwise([*sorted(changes, key=itemgetter(0)), (inf, None)]):
        if value == equals:
            yield from while_running(context, process, Span(max(began, since), ended))


def never_had(name: str, equals: str) -> Verdict:
    """The verdict about a value that no member has ever had."""
    return inconclusive(f"no member ever had the {name} {equals!r}. Check `name` and `equals`.")


def _has_unique_names(world: World, span: Span) -> bool:
    """The precondition of `at-most`: some of the interval lies outside the life of each clone and its aftermath."""
    clones = (clone.span for processes in world.by_member.values() for clone in clones_among(processes))
    return not any(clone.began <= span.began and span.ended <= clone.ended + world.aftermath for clone in clones)

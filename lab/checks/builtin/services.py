"""Checkers for user events, keys, the HTTP API, commands, exits and scenario goals."""

import signal
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from moot.common.text import count
from moot.lab.checks.checker import Checker, Count, exceeds
from moot.lab.checks.gaps import doubted, list_gaps, unreadable_list
from moot.lab.checks.news import News
from moot.lab.checks.promises import Hindrance, Mistake, Premise, Promise, Term, TimeLimit, kept
from moot.lab.checks.review import Review
from moot.lab.checks.verdicts import Evidence, Verdict, holds, nothing_to_judge, too_early, took, unknown, violated
from moot.lab.history.coverage import Observable
from moot.lab.history.records import (
    Command,
    EventDelivered,
    EventSent,
    HttpProbe,
    KeyState,
    Life,
    LifeEvent,
    Value,
    Waited,
)
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language.amounts import Seconds
from moot.lab.language.goals import format_goal
from moot.lab.language.operations import Add, StartOperation
from moot.lab.language.selectors import original_of
from moot.lab.language.syntax import format_operation
from moot.lab.language.views import GONE, Status
from moot.lab.world.epochs import Disturbance, Epoch
from moot.lab.world.processes import Process, Span
from moot.lab.world.world import World


class Delivery(Checker):
    """Every member that keeps running receives each user event exactly once, in at most `within` seconds.

    Events trigger handler scripts, so a lost or repeated event means a lost or repeated action. Only the sender's
    pool is judged.
    """

    within: Seconds = 30.0

    def needs(self) -> list[Observable]:
        return [Observable.EVENTS]

    def judge(self, review: Review) -> Verdict:
        repeats: list[Evidence] = []
        dues: dict[str, list[_Due]] = {}
        for agent, sends, deliveries in _events_by_agent(review):
            repeats += _repeats(review.world, agent, sends, deliveries)
            expected = [sent for sent in sends if review.world.process_at(agent, sent.at)]
            dues.setdefault(agent, []).extend(map(_Due, expected, self._matched(expected, deliveries)))
        tally = kept(review, [EventArrives(review, dues)], TimeLimit(self.within))
        tally.late += repeats
        success = holds(f"every event was delivered within {took(self.within)}", judged=tally.kept)
        failure = f"events were missing, late or repeated {count(len(tally.late), 'time')}"
        return tally.verdict(success, failure=failure, subject="event")

    def _matched(
        self, sends: Sequence[EventSent], deliveries: Sequence[EventDelivered]
    ) -> list[EventDelivered | None]:
        """Pair each send of a repeated event with a delivery, preferring those that were on time."""
        unused = list(deliveries)
        matches: dict[int, EventDelivered] = {}
        for limit in (self.within, inf):
            for index, sent in enumerate(sends):
                candidates = [delivery for delivery in unused if sent.at <= delivery.at <= sent.at + limit]
                if candidates and index not in matches:
                    matches[index] = candidates[0]
                    unused.remove(candidates[0])
        return [matches.get(index) for index in range(len(sends))]


class _Due(NamedTuple):
    """An event that was sent while an agent was up, and its delivery there."""

    sent: EventSent
    delivery: EventDelivered | None


class EventArrives(Promise[_Due]):
    """`dues` are the subjects of each observer."""

    def __init__(self, review: Review, dues: dict[str, list[_Due]]) -> None:
        super().__init__(review)
        self._dues = dues
        delivered_at: dict[EventSent, dict[Process, float]] = {}
        for agent, own in dues.items():
            for sent, delivery in own:
                times = delivered_at.setdefault(sent, {})
                if delivery and (process := self.world.process_at(agent, delivery.at)):
                    times[process] = delivery.at
        self._news = {sent: self._news_of(sent, times) for sent, times in delivered_at.items()}

    def _news_of(self, sent: EventSent, delivered_at: dict[Process, float]) -> News:
        sender = self.world.process_at(sent.agent, sent.at)
        return News(self.review, Disturbance(sent.at, "it was sent"), [sender] if sender else [], delivered_at)

    def subjects(self, observer: str) -> Sequence[_Due]:
        return self._dues.get(observer, ())

    def premise(self, epoch: Epoch, observer: Process, subject: _Due) -> Premise:
        sent = subject.sent
        if epoch.ended <= sent.at or not observer.covers(sent.at):
            return None
        if sent.agent not in self.review.epochs.at(sent.at).pool_of(observer.agent):
            return None
        before = Span(observer.began, sent.at)
        has_joined = (
            self.world.claims.first_time(observer.agent, original_of(sent.agent), [Status.ALIVE], before) < inf
        )
        if not (has_joined or subject.delivery):  # a join skips the events from before it
            return Hindrance(f"the start of {observer.agent}")
        return self._news[sent].premise(epoch, observer.agent)

    def mistakes(self, term: Term, subject: _Due) -> Iterator[Mistake]:
        sent, delivery = subject
        delivered_at = delivery.at if delivery else inf
        if delivered_at > term.span.began:
            agent = term.observer.agent
            symptom = Symptom(agent, sent.name, Truth.SENT, Claim.LATE if delivery else Claim.MISSING)
            describe = partial(Evidence, sent.at, f"{agent} lacks {sent.name}", delivery or sent, symptom)
            yield Mistake(Span(sent.at, delivered_at if delivered_at < term.span.ended else inf), describe)


def _events_by_agent(review: Review) -> Iterator[tuple[str, list[EventSent], list[EventDelivered]]]:
    """For each distinct event and each agent, yield the agent, the event's sends, and its deliveries there."""
    sends: dict[tuple[str, str], list[EventSent]] = {}
    for sent in review.history.of(EventSent):
        sends.setdefault((sent.name, sent.payload), []).append(sent)
    deliveries: dict[tuple[str, str, str], list[EventDelivered]] = {}
    for delivery in review.history.of(EventDelivered):
        deliveries.setdefault((delivery.name, delivery.payload, delivery.agent), []).append(delivery)
    for name, payload in sends:
        for agent in review.observers:
            yield agent, sends[name, payload], deliveries.get((name, payload, agent), [])


def _repeats(
    world: World, agent: str, sends: Sequence[EventSent], deliveries: Sequence[EventDelivered]
) -> Iterator[Evidence]:
    """Yield evidence for each of an agent's processes that delivered an event more often than it had been sent."""
    sent_at = [sent.at for sent in sends]
    for process in world.by_agent[agent]:
        own = [delivery for delivery in deliveries if process.began <= delivery.at <= process.ended]
        for number, delivery in enumerate(own, 1):
            if number > bisect_right(sent_at, delivery.at):
                symptom = Symptom(agent, delivery.name, Truth.SENT, Claim.REPEATED)
                yield Evidence(delivery.at, f"{agent} got {delivery.name} {len(own)} times", delivery, symptom)
                break


class KeyCoverage(Checker):
    """At the end of the run the members of each pool have the same keys and the same primary key.

    A member cannot read messages that are encrypted with a key that it lacks.
    """

    def needs(self) -> list[Observable]:
        return [Observable.KEYS]

    def judge(self, review: Review) -> Verdict:
        last = {state.agent: state for state in review.history.of(KeyState)}
        states = [last[agent] for agent in review.observers if agent in last and agent in review.epochs.last.up]
        if not states:
            return unknown("no member reported its keys")
        by_agent = {state.agent: state for state in states}
        others = []
        keyrings = []
        for pool in review.world.pools.split(list(by_agent)):
            [(common, same)] = Counter(_keyring(by_agent[agent]) for agent in pool).most_common(1)
            keyrings.append(f"{count(same, 'member')} with {_listed(common)}")
            for state in (by_agent[agent] for agent in pool if _keyring(by_agent[agent]) != common):
                text = f"{state.agent} has {_listed(state.keys)}; most members have {_listed(common)}"
                symptom = Symptom(state.agent, "keys", Truth.CONNECTED, Claim.DIFFERENT)
                others.append(Evidence(state.at, text, state, symptom))
        figures = {"same": len(states) - len(others), "agents": len(states)}
        if others:
            return violated(f"{count(len(others), 'member')} with different keys", others, **figures)
        return holds("; ".join(keyrings), **figures)


def _keyring(state: KeyState) -> tuple[str, ...]:
    """The primary key, and then the others in sorted order."""
    return (*state.keys[:1], *sorted(state.keys[1:]))


def _listed(keys: Sequence[str]) -> str:
    return ", ".join(keys) or "no key"


class Answered(Checker):
    """Every agent that is not paused answers each HTTP request in at most `within` seconds.

    An agent's API can hang even though its gossip still works.
    """

    within: Seconds = 1.0

    def needs(self) -> list[Observable]:
        return [Observable.HTTP]

    def judge(self, review: Review) -> Verdict:
        sent = [probe for probe in review.history.of(HttpProbe) if probe.agent in review.observers]
        probes = [probe for probe in sent if not self._was_held_up(review, probe)]
        if not probes:
            return unknown("no HTTP response times were measured")
        late = []
        for probe in probes:
            if probe.seconds is None:
                symptom = Symptom("", probe.agent, Truth.RUNNING, Claim.MISSING)
                late.append(Evidence(probe.at, f"{probe.agent} did not answer", probe, symptom))
            elif probe.seconds > self.within:
                symptom = Symptom("", probe.agent, Truth.RUNNING, Claim.LATE)
                late.append(Evidence(probe.at, f"{probe.agent} answered after {took(probe.seconds)}", probe, symptom))
        slowest = max((probe.seconds for probe in probes if probe.seconds is not None), default=0.0)
        figures = {"slowest": slowest, "asked": len(probes)}
        if late:
            verdict = violated(f"{count(len(late), 'answer')} late or missing", late, **figures)
        else:
            verdict = holds(f"{count(len(probes), 'answer')} within {took(slowest)}", **figures)
        ignored = len(sent) - len(probes)
        return verdict.noting(f"{ignored} not judged, because the agent was paused or down" if ignored else "")

    def _was_held_up(self, review: Review, probe: HttpProbe) -> bool:
        """Whether the agent exited, or was paused for half of the time limit, before its answer was due."""
        review = review.with_shortest(min(review.shortest, self.within / 2))
        due = probe.at + min(self.within, inf if probe.seconds is None else probe.seconds)
        return not review.runs(probe.agent, Span(probe.at, due)) or review.blames_lab(probe.at, due)


class Commands(Checker):
    """Commands succeed in time. `failed` limits the number of failures, and `within` is the time limit in seconds.

    `strict-only` ignores the failures of lenient steps, and of requests whose member exited meanwhile, but not
    their time. Refusals of lenient steps never count.
    """

    failed: Count = 0
    within: Seconds | None = None
    strict_only: bool = False

    def judge(self, review: Review) -> Verdict:
        commands = review.history.of(Command)
        if not commands:
            return unknown("no command was run")
        commands = [command for command in commands if not review.blames_lab(command.began, command.at)]
        failures = [
            command for command in commands if command.error and not (self.strict_only and command.is_excused)
        ]
        excused = sum(bool(command.error) for command in commands) - len(failures)
        evidence = []
        for command in commands:
            text = format_operation(command.operation)
            if len(failures) > self.failed and command in failures:
                symptom = Symptom("", command.operation.verb, Truth.SENT, Claim.FAILED)
                evidence.append(Evidence(command.at, f"{text}: {command.error}", command, symptom))
            # a process starts no sooner on a faster clock, so its start counts in the machine's seconds
            speed = review.history.speed if isinstance(command.operation, StartOperation | Add) else 1.0
            if exceeds(command.seconds / speed, self.within):
                symptom = Symptom("", command.operation.verb, Truth.SENT, Claim.LATE)
                evidence.append(Evidence(command.at, f"{text} took {took(command.seconds)}", command, symptom))
        slowest = max((command.seconds for command in commands), default=0.0)
        figures = {"failed": len(failures), "slowest": slowest}
        if evidence:
            verdict = violated(f"{count(len(evidence), 'command')} failed or took too long", evidence, **figures)
        else:
            verdict = holds(f"{count(len(commands), 'command')} within {took(slowest)}", **figures)
        return verdict.noting(
            f"{len(failures)} failed, as allowed" if 0 < len(failures) <= self.failed else "",
            f"{count(excused, 'failure')} excused by a lenient step or an exit" if excused else "",
        )


class Exits(Checker):
    """At most `most` processes exit although no operation asked them to.

    A process that crashes while it leaves, or while `restart` or `move` stops it, counts too. After a signal, it may
    die of that signal, or exit with 0, 1, 130, the signal's number, or 128 plus that, but not with a panic or an
    uncaught exception. `call` does not count as asking. With `clones`, a clone may exit. A member of a program with a
    recipe may also exit within 30 s (times the program's pace) of learning that it was removed.
    """

    most: Count = 0
    clones: bool = False

    def judge(self, review: Review) -> Verdict:
        world = review.world
        if not world.processes:
            return nothing_to_judge("no member was started")
        exits = [life for life in review.history.of(Life) if life.what is LifeEvent.ENDED or life.is_unasked]
        evidence = []
        allowed = []
        for life in exits:
            if not life.is_crash and (reason := self._reason_to_exit(review, life)):
                allowed.append(f"{life.agent} after {reason}")
            else:
                symptom = Symptom("", life.agent, Truth.RUNNING, Claim.EXITED)
                evidence.append(Evidence(life.at, _describe_exit(life), life, symptom))
        summary = count(len(exits), "unexpected exit")
        if len(evidence) > self.most:
            return violated(summary, evidence, exits=len(exits))
        if not exits:
            return replace(holds(summary, exits=0), is_vacuous=True)
        allowed += [piece.symptom.subject for piece in evidence if piece.symptom]
        return holds(summary, exits=len(exits)).noting(f"allowed: {', '.join(allowed)}" if allowed else "")

    def _reason_to_exit(self, review: Review, ended: Life) -> str:
        """The reason why a process may exit by itself, or an empty string."""
        world = review.world
        aftermath = Span(ended.at - world.aftermath, ended.at)
        if ended.agent != original_of(ended.agent):
            has_conflict = self.clones or review.is_lenient
        else:
            clones = [process for process in world.by_member.get(ended.agent, ()) if process.agent != ended.agent]
            has_conflict = review.is_lenient and any(aftermath.overlaps(clone.began, clone.ended) for clone in clones)
        if has_conflict:
            return "a name conflict"
        if _follows_removal(review, ended):
            return "its removal"
        return "an overload of the lab" if review.blames_lab(ended.at) else ""


def _describe_exit(life: Life) -> str:
    if life.output is None:
        return _how_it_ended(life)
    if life.last_words:
        return f"{_how_it_ended(life)}: {life.last_words}"
    if life.output.message:
        return f"{_how_it_ended(life)}; it had logged: {life.output.message}"
    return f"{_how_it_ended(life)}; its log ends with: {life.output.lines[-1].strip()}"


def _how_it_ended(life: Life) -> str:
    if life.is_unasked:
        is_known = life.exit_code is not None and -life.exit_code in set(signal.Signals)
        name = signal.Signals(-life.exit_code).name if life.exit_code and is_known else "a signal"
        return f"{life.agent} died of {name}, which no operation sent"
    code = "" if life.exit_code is None else f" with code {life.exit_code}"
    return f"{life.agent} exited unexpectedly{code}"


def _follows_removal(review: Review, ended: Life) -> bool:
    """Whether a process exited soon after it could learn of a force-leave or prune of its member."""
    world, agent = review.world, ended.agent
    if agent not in world.coverage or world.coverage[agent].is_exact:  # such a member refutes its removal
        return False
    removals = [removal for removal in world.removals if removal.member == agent and removal.at <= ended.at]
    if not removals:
        return False
    removal = max(removals)
    since_removal = Span(removal.at, ended.at)
    if _has_returned(world, agent, removal.sender, since_removal):
        return False
    in_touch = (
        epoch
        for epoch in review.epochs.during(since_removal)
        if agent in epoch.awake - epoch.starting and not epoch.intact_links.cuts(agent).either_way
    )
    learned_at = next((epoch.began for epoch in in_touch), inf)
    return ended.at <= learned_at + world.aftermath


def _has_returned(world: World, member: str, sender: str, span: Span) -> bool:
    """Whether a removed member started without its files, or the sender of the removal listed it as alive again."""
    dropped_at = world.claims.first_time(sender, member, GONE, span)
    if (
        dropped_at < inf
        and world.claims.first_time(sender, member, [Status.ALIVE], Span(dropped_at, span.ended)) < inf
    ):
        return True
    operations = [command.operation for command in world.commands if span.covers(command.began)]
    return any(isinstance(each, StartOperation) and each.fresh and member in each.members for each in operations)


class Reached(Checker):
    """Every step that waits for a goal reaches it in time."""

    def judge(self, review: Review) -> Verdict:
        waits = review.history.of(Waited)
        if not waits:
            return unknown("no step waited for a goal")
        missed = [wait for wait in waits if not wait.reached]
        evidence = [piece for wait in missed for piece in _reasons(review, wait)]
        longest = max(wait.seconds for wait in waits)
        summary = f"{count(len(missed), 'goal')} not reached in time"
        if evidence:
            verdict = violated(summary, evidence, waits=len(waits))
        elif missed:
            next_poll = missed[-1].at + review.polling
            verdict = too_early(f"{summary}, but the views may have been out of date", next_poll)
        else:
            summary = f"{count(len(waits), 'goal')} reached within {took(longest)}"
            verdict = holds(summary, waits=len(waits), longest=longest)
        return doubted(verdict, unreadable_list(review))


def _reasons(review: Review, wait: Waited) -> Iterator[Evidence]:
    """Yield the obstacles of a missed goal, except those that an unreadable list or the next poll puts in doubt."""
    next_poll = wait.at + review.polling
    if next_poll > review.world.end or review.blames_lab(wait.at - wait.seconds, wait.at):
        return
    goal = "ready" if wait.is_startup else format_goal(wait.goal)
    later_values = [value for value in review.history.of(Value) if wait.at < value.at <= next_poll]
    for obstacle in wait.obstacles:
        symptom = obstacle.symptom
        gaps = [gap for each in review.world.by_agent.get(symptom.observer, ()) for gap in list_gaps(review, each)]
        is_unreadable = any(gap.overlaps(wait.at, wait.at) for gap in gaps)
        has_changed = len(review.world.claims.course(symptom.observer, symptom.subject, Span(wait.at, next_poll))) > 1
        has_changed |= any(
            value.name == symptom.subject and symptom.observer in ("", value.agent) for value in later_values
        )
        if not (is_unreadable or has_changed or symptom.claim is Claim.UNREADABLE):
            text = f"{obstacle}, after {took(round(wait.seconds, 1))} of waiting for `{goal}`"
            yield Evidence(wait.at, text, wait, symptom)

"""Checkers for user events, keys, the HTTP API, commands, exits and scenario goals."""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cache
from math import inf

from moot.gossip.text import count
from moot.lab.checks.checker import Checker, Count, exceeds
from moot.lab.checks.excuses import Deadlines
from moot.lab.checks.gaps import AFTERMATH, doubted, list_gaps, unreadable_list
from moot.lab.checks.timeline import Span, Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, holds, too_early, took, unknown, violated
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Observable
from moot.lab.model.goals import format_goal
from moot.lab.model.history.records import (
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
from moot.lab.model.operations import Add, ForceLeave, Prune, StartOperation
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.selectors import original_of
from moot.lab.model.symptoms import Claim, Symptom, Truth
from moot.lab.model.views import GONE, Status


class Delivery(Checker):
    """Every agent that keeps running receives each user event exactly once, in at most `within` seconds.

    Events trigger handler scripts, so a lost or repeated event means a lost or repeated action. Only the sender's
    pool is judged. An agent's time starts again after it was paused, or cut off from the sender.
    """

    within: Seconds = 30.0

    def needs(self) -> list[Observable]:
        return [Observable.EVENTS]

    def judge(self, run: Timeline) -> Verdict:
        deadlines = Deadlines(run, self.within, {})
        pools_before = cache(run.pools_before)
        for agent, sends, deliveries in _events_by_agent(run):
            deadlines.evidence += _repeats(run, agent, sends, deliveries)
            expected = [sent for sent in sends if run.life_at(agent, sent.at)]
            for sent, delivery in zip(expected, self._matched(expected, deliveries), strict=True):
                if agent not in pools_before(sent.at).of(sent.agent):
                    continue
                if delivery is None and not _has_joined(run, agent, sent):
                    deadlines.skip(f"the start of {agent}")
                    continue
                deadline = deadlines.judge(agent, sent.at, delivery.at if delivery else inf, source=sent.agent)
                missing = f"{agent} did not get {sent.name}"
                if deadline is not None and delivery is None:
                    symptom = Symptom(agent, sent.name, Truth.SENT, Claim.MISSING)
                    text = f"{missing} within {took(deadline - sent.at)}"
                    deadlines.evidence.append(Evidence(deadline, text, sent, symptom))
                elif deadline is not None and delivery is not None and delivery.at > deadline:
                    symptom = Symptom(agent, sent.name, Truth.SENT, Claim.LATE)
                    text = f"{missing} until {took(delivery.at - sent.at)} after it was sent"
                    deadlines.evidence.append(Evidence(delivery.at, text, delivery, symptom))
        success = holds(f"every event was delivered within {took(self.within)}", judged=deadlines.judged)
        failure = f"events were missing, late or repeated {count(len(deadlines.evidence), 'time')}"
        return deadlines.verdict(success, failure=failure, subject="event")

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


def _has_joined(run: Timeline, agent: str, sent: EventSent) -> bool:
    """Whether an agent's process had listed the sender of an event. A join skips the events from before it."""
    life = run.life_at(agent, sent.at)
    return (
        life is not None and run.first_seen(agent, original_of(sent.agent), [Status.ALIVE], life.began, sent.at) < inf
    )


def _events_by_agent(run: Timeline) -> Iterator[tuple[str, list[EventSent], list[EventDelivered]]]:
    """For each distinct event and each agent, yield the agent, the event's sends, and its deliveries there."""
    sends: dict[tuple[str, str], list[EventSent]] = {}
    for sent in run.history.of(EventSent):
        sends.setdefault((sent.name, sent.payload), []).append(sent)
    deliveries: dict[tuple[str, str, str], list[EventDelivered]] = {}
    for delivery in run.history.of(EventDelivered):
        deliveries.setdefault((delivery.name, delivery.payload, delivery.agent), []).append(delivery)
    for name, payload in sends:
        for agent in run.observers:
            yield agent, sends[name, payload], deliveries.get((name, payload, agent), [])


def _repeats(
    run: Timeline, agent: str, sends: Sequence[EventSent], deliveries: Sequence[EventDelivered]
) -> Iterator[Evidence]:
    """Yield evidence for each of an agent's processes that delivered an event more often than it had been sent."""
    sent_at = [sent.at for sent in sends]
    for life in run.lives[agent]:
        own = [delivery for delivery in deliveries if life.began <= delivery.at <= life.ended]
        for number, delivery in enumerate(own, 1):
            if number > bisect_right(sent_at, delivery.at):
                symptom = Symptom(agent, delivery.name, Truth.SENT, Claim.REPEATED)
                yield Evidence(delivery.at, f"{agent} got {delivery.name} {len(own)} times", delivery, symptom)
                break


class KeyCoverage(Checker):
    """At the end of the run the agents of each pool have the same keys and the same primary key.

    An agent cannot read messages that are encrypted with a key that it lacks.
    """

    def needs(self) -> list[Observable]:
        return [Observable.KEYS]

    def judge(self, run: Timeline) -> Verdict:
        last = {state.agent: state for state in run.history.of(KeyState)}
        states = [last[agent] for agent in run.observers if agent in last and run.life_at(agent, run.end)]
        if not states:
            return unknown("no agent reported its keys")
        by_agent = {state.agent: state for state in states}
        others = []
        keyrings = []
        for pool in run.pools_before(inf).split(list(by_agent)):
            [(common, same)] = Counter(_keyring(by_agent[agent]) for agent in pool).most_common(1)
            keyrings.append(f"{count(same, 'agent')} with {_listed(common)}")
            for state in (by_agent[agent] for agent in pool if _keyring(by_agent[agent]) != common):
                text = f"{state.agent} has {_listed(state.keys)}; most agents have {_listed(common)}"
                symptom = Symptom(state.agent, "keys", Truth.CONNECTED, Claim.DIFFERENT)
                others.append(Evidence(state.at, text, state, symptom))
        figures = {"same": len(states) - len(others), "agents": len(states)}
        if others:
            return violated(f"{count(len(others), 'agent')} with different keys", others, **figures)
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

    def judge(self, run: Timeline) -> Verdict:
        sent = [probe for probe in run.history.of(HttpProbe) if probe.agent in run.observers]
        probes = [probe for probe in sent if not self._was_held_up(run, probe)]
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

    def _was_held_up(self, run: Timeline, probe: HttpProbe) -> bool:
        """Whether the agent exited, or was paused for half of the time limit, before its answer was due."""
        run = run.with_shortest(min(run.shortest, self.within / 2))
        due = probe.at + min(self.within, inf if probe.seconds is None else probe.seconds)
        return not run.runs(probe.agent, probe.at, due) or bool(run.excusing_overloads(probe.at, due))


class Commands(Checker):
    """Commands succeed in time. `failed` limits the number of failures, and `within` is the time limit in seconds.

    `strict-only` ignores the failures of lenient steps, and of requests whose agent exited meanwhile, but not
    their time. Refusals of lenient steps never count.
    """

    failed: Count = 0
    within: Seconds | None = None
    strict_only: bool = False

    def judge(self, run: Timeline) -> Verdict:
        commands = run.history.of(Command)
        if not commands:
            return unknown("no command was run")
        commands = [command for command in commands if not run.excusing_overloads(command.began, command.at)]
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
            speed = run.history.speed if isinstance(command.operation, StartOperation | Add) else 1.0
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
    """At most `most` processes exit although no operation asked them to. With `clones`, any clone may exit.

    `call` does not count as asking. A member of a program with a recipe may also exit within 30 s (times the
    program's pace) of learning that it was removed.
    """

    most: Count = 0
    clones: bool = False

    def judge(self, run: Timeline) -> Verdict:
        if not run.lives:
            return unknown("no member was started")
        exits = [life for life in run.history.of(Life) if life.what is LifeEvent.ENDED or life.is_unasked]
        evidence = []
        for life in exits:
            symptom = Symptom("", life.agent, Truth.RUNNING, Claim.EXITED)
            if life.is_unasked:
                text = f"{life.agent} died of a signal that no operation sent"
                evidence.append(Evidence(life.at, text, life, symptom))
            elif (self.clones and life.agent != original_of(life.agent)) or _follows_removal(run, life):
                continue
            elif not run.excusing_overloads(life.at - AFTERMATH * run.pace, life.at):
                evidence.append(Evidence(life.at, f"{life.agent} exited by itself; see its log", life, symptom))
        summary = f"{count(len(exits), 'exit')} that no operation caused"
        if len(evidence) > self.most:
            return violated(summary, evidence, exits=len(exits))
        allowed = ", ".join(
            life.agent + (" after its removal" if _follows_removal(run, life) else "") for life in exits
        )
        return holds(summary, exits=len(exits)).noting(f"allowed: {allowed}" if allowed else "")


def _follows_removal(run: Timeline, ended: Life) -> bool:
    """Whether a process exited soon after it could learn of a force-leave or prune of its member."""
    if ended.agent not in run.coverage or run.coverage[ended.agent].is_exact:  # such a member refutes its removal
        return False
    removals = [
        (command.began, command.operation.by[0])
        for command in run.history.of(Command)
        if isinstance(command.operation, ForceLeave | Prune)
        and ended.agent in command.operation.member
        and command.began <= ended.at
        and not command.error
    ]
    if not removals:
        return False
    removed_at, sender = max(removals)
    if _has_returned(run, ended.agent, sender, Span(removed_at, ended.at)):
        return False
    cuts = [span for span, fault in run.faults if run.links([fault], any_block=True).cuts(ended.agent).either_way]
    holdups = [*cuts, *run.pauses[ended.agent]]
    delays = [span.ended for span in holdups if span.covers(removed_at) and run.is_lasting(span)]
    if run.life_at(ended.agent, removed_at) is None:
        delays.append(run.absent_until(ended.agent, removed_at))
    return ended.at <= max([removed_at, *delays]) + AFTERMATH * run.pace


def _has_returned(run: Timeline, member: str, sender: str, span: Span) -> bool:
    """Whether a removed member started without its files, or the sender of the removal listed it as alive again."""
    dropped_at = run.first_seen(sender, member, GONE, *span)
    if dropped_at < inf and run.first_seen(sender, member, [Status.ALIVE], dropped_at, span.ended) < inf:
        return True
    operations = [command.operation for command in run.history.of(Command) if span.covers(command.began)]
    return any(isinstance(each, StartOperation) and each.fresh and member in each.members for each in operations)


class Reached(Checker):
    """Every step that waits for a goal reaches it in time."""

    def judge(self, run: Timeline) -> Verdict:
        waits = run.history.of(Waited)
        if not waits:
            return unknown("no step waited for a goal")
        missed = [wait for wait in waits if not wait.reached]
        evidence = [piece for wait in missed for piece in _reasons(run, wait)]
        longest = max(wait.seconds for wait in waits)
        summary = f"{count(len(missed), 'goal')} not reached in time"
        if evidence:
            verdict = violated(summary, evidence, waits=len(waits))
        elif missed:
            next_poll = missed[-1].at + run.polling
            verdict = too_early(f"{summary}, but the views may have been out of date", next_poll)
        else:
            summary = f"{count(len(waits), 'goal')} reached within {took(longest)}"
            verdict = holds(summary, waits=len(waits), longest=longest)
        return doubted(verdict, unreadable_list(run))


def _reasons(run: Timeline, wait: Waited) -> Iterator[Evidence]:
    """Yield the obstacles of a missed goal, except those that an unreadable list or the next poll puts in doubt."""
    next_poll = wait.at + run.polling
    if next_poll > run.end or run.excusing_overloads(wait.at - wait.seconds - AFTERMATH * run.pace, wait.at):
        return
    gaps = list_gaps(run)
    goal = "ready" if wait.is_startup else format_goal(wait.goal)
    later_values = [value for value in run.history.of(Value) if wait.at < value.at <= next_poll]
    for obstacle in wait.obstacles:
        symptom = obstacle.symptom
        is_unreadable = any(gap.overlaps(wait.at, wait.at) for gap in gaps.get(symptom.observer, ()))
        has_changed = len(run.course(symptom.observer, symptom.subject, wait.at, next_poll)) > 1
        has_changed |= any(
            value.name == symptom.subject and symptom.observer in ("", value.agent) for value in later_values
        )
        if not (is_unreadable or has_changed or symptom.claim is Claim.UNREADABLE):
            text = f"{obstacle}, after {took(round(wait.seconds, 1))} of waiting for `{goal}`"
            yield Evidence(wait.at, text, wait, symptom)

"""Checkers for user events, keys, the HTTP API, commands, exits and scenario goals."""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from math import inf

from moot.gossip.text import count
from moot.lab.checks.checker import Checker, Count, exceeds
from moot.lab.checks.gaps import unreadable_list
from moot.lab.checks.timeline import Timeline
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
    Waited,
)
from moot.lab.model.operations.syntax import format_operation


class Delivery(Checker):
    """Every agent that keeps running receives each user event exactly once, in at most `within` seconds.

    Events trigger handler scripts, so a lost or repeated event means a lost or repeated action.
    """

    within: Seconds = 30.0

    def needs(self) -> list[Observable]:
        return [Observable.EVENTS]

    def judge(self, run: Timeline) -> Verdict:
        wrong: list[Evidence] = []
        judged = 0
        open_deadlines = []
        for agent, sends, deliveries in _events_by_agent(run):
            wrong += _repeats(run, agent, sends, deliveries)
            expected = [sent for sent in sends if run.runs(agent, sent.at, min(sent.at + self.within, run.end))]
            judged += len(expected)
            for sent, delivery in zip(expected, self._matched(expected, deliveries), strict=True):
                deadline = sent.at + self.within
                missing = f"{agent} did not get {sent.name}"
                if delivery is None and deadline > run.end:
                    open_deadlines.append(deadline)
                elif delivery is None:
                    wrong.append(Evidence(deadline, f"{missing} within {took(self.within)}", sent))
                elif delivery.at > deadline:
                    text = f"{missing} until {took(delivery.at - sent.at)} after it was sent"
                    wrong.append(Evidence(delivery.at, text, delivery))
        if wrong:
            summary = f"events were missing, late or repeated {count(len(wrong), 'time')}"
            return violated(summary, wrong, judged=judged)
        if open_deadlines:
            return too_early("the run ended too early after an event", max(open_deadlines))
        if not judged:
            return unknown("no event was sent")
        return holds(f"every event was delivered within {took(self.within)}", judged=judged)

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
                yield Evidence(delivery.at, f"{agent} got {delivery.name} {len(own)} times", delivery)
                break


class KeyCoverage(Checker):
    """At the end of the run all agents have the same keys and the same primary key.

    An agent cannot read messages that are encrypted with a key that it lacks.
    """

    def needs(self) -> list[Observable]:
        return [Observable.KEYS]

    def judge(self, run: Timeline) -> Verdict:
        last = {state.agent: state for state in run.history.of(KeyState)}
        states = [last[agent] for agent in run.observers if agent in last and run.life_at(agent, run.end)]
        if not states:
            return unknown("no agent reported its keys")
        common, same = Counter(_keyring(state) for state in states).most_common(1)[0]
        others = [
            Evidence(state.at, f"{state.agent} has {_listed(state.keys)}; most agents have {_listed(common)}", state)
            for state in states
            if _keyring(state) != common
        ]
        if others:
            summary = f"{count(len(others), 'agent')} with different keys"
            return violated(summary, others, same=same, agents=len(states))
        return holds(f"{count(same, 'agent')} with {_listed(common)}", same=same, agents=len(states))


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
        probes = [
            probe
            for probe in run.history.of(HttpProbe)
            if probe.agent in run.observers and run.runs(probe.agent, probe.at, probe.at)
        ]
        if not probes:
            return unknown("no HTTP response times were measured")
        late = []
        for probe in probes:
            if probe.seconds is None:
                late.append(Evidence(probe.at, f"{probe.agent} did not answer", probe))
            elif probe.seconds > self.within:
                late.append(Evidence(probe.at, f"{probe.agent} answered after {took(probe.seconds)}", probe))
        slowest = max((probe.seconds for probe in probes if probe.seconds is not None), default=0.0)
        if late:
            return violated(f"{count(len(late), 'answer')} late or missing", late, slowest=slowest, asked=len(probes))
        return holds(f"{count(len(probes), 'answer')} within {took(slowest)}", slowest=slowest, asked=len(probes))


class Commands(Checker):
    """Commands succeed in time. `failed` limits the number of failures, and `within` is the time limit in seconds.

    `strict-only` ignores the failures of lenient steps, and of requests whose agent exited meanwhile.
    """

    failed: Count = 0
    within: Seconds | None = None
    strict_only: bool = False

    def judge(self, run: Timeline) -> Verdict:
        commands = run.history.of(Command)
        if not commands:
            return unknown("no command was run")
        if self.strict_only:
            commands = [command for command in commands if not command.is_excused]
        failures = [command for command in commands if command.error]
        evidence = []
        for command in commands:
            text = format_operation(command.operation)
            if command.error and len(failures) > self.failed:
                evidence.append(Evidence(command.at, f"{text}: {command.error}", command))
            if exceeds(command.seconds, self.within):
                evidence.append(Evidence(command.at, f"{text} took {took(command.seconds)}", command))
        slowest = max((command.seconds for command in commands), default=0.0)
        if evidence:
            summary = f"{count(len(evidence), 'command')} failed or took too long"
            return violated(summary, evidence, failed=len(failures), slowest=slowest)
        summary = f"{count(len(commands), 'command')} within {took(slowest)}"
        return holds(summary, failed=len(failures), slowest=slowest)


class Exits(Checker):
    """At most `most` processes exit although no operation asked them to."""

    most: Count = 0

    def judge(self, run: Timeline) -> Verdict:
        if not run.lives:
            return unknown("no member was started")
        evidence = []
        for life in run.history.of(Life):
            if life.what is LifeEvent.ENDED:
                evidence.append(Evidence(life.at, f"{life.agent} exited by itself; see its log", life))
            elif life.is_unasked:
                evidence.append(Evidence(life.at, f"{life.agent} died of a signal that no operation sent", life))
        summary = f"{count(len(evidence), 'exit')} that no operation caused"
        if len(evidence) > self.most:
            return violated(summary, evidence, exits=len(evidence))
        return holds(summary, exits=len(evidence))


class Reached(Checker):
    """Every step that waits for a goal reaches it in time."""

    def judge(self, run: Timeline) -> Verdict:
        waits = run.history.of(Waited)
        if not waits:
            return unknown("no step waited for a goal")
        missed = []
        for wait in waits:
            if not wait.reached:
                goal = "ready" if wait.is_startup else format_goal(wait.goal)
                missed.append(Evidence(wait.at, f"{goal}: not within {took(wait.seconds)}", wait))
                missed += [Evidence(wait.at, obstacle, wait) for obstacle in wait.obstacles]
        if missed:
            failures = sum(not wait.reached for wait in waits)
            return violated(f"{count(failures, 'goal')} not reached in time", missed, waits=len(waits))
        if (doubt := unreadable_list(run)) is not None:
            return doubt
        longest = max(wait.seconds for wait in waits)
        return holds(f"{count(len(waits), 'goal')} reached within {took(longest)}", waits=len(waits), longest=longest)

"""The checker for the delivery of user events."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from functools import partial
from math import inf
from typing import NamedTuple

from moot.common.text import count
from moot.lab.checks.checker import Checker
from moot.lab.checks.context import CheckContext
from moot.lab.checks.news import News
from moot.lab.checks.properties import CheckWindow, Exemption, Precondition, Property, TimeLimit, WrongSpan, evaluate
from moot.lab.checks.verdicts import Evidence, Verdict, WrongAnswer, passed, took
from moot.lab.history.capabilities import Observable
from moot.lab.history.records import (
    EventDelivered,
    EventSent,
)
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language.amounts import Seconds
from moot.lab.language.selectors import original_of
from moot.lab.language.views import Status
from moot.lab.world.epochs import Disturbance, Epoch
from moot.lab.world.processes import Process, Span
from moot.lab.world.world import World


class Delivery(Checker):
    """Every member that keeps running receives each user event exactly once, in at most `within` seconds.

    Events trigger handler scripts, so a lost or repeated event means a lost or repeated action. Only the sender's
    pool is judged. The time of a member that is cut off starts when the event can reach it.
    """

    within: Seconds = 30.0

    def needs(self) -> list[Observable]:
        return [Observable.EVENTS]

    def judge(self, context: CheckContext) -> Verdict:
        repeats: list[Evidence] = []
        expected_events: dict[str, list[_ExpectedEvent]] = {}
        for agent, sends, deliveries in _events_by_agent(context):
            repeats += _repeats(context.world, agent, sends, deliveries)
            expected = [sent for sent in sends if context.world.process_at(agent, sent.at)]
            expected_events.setdefault(agent, []).extend(
                map(_ExpectedEvent, expected, self._matched(expected, deliveries), strict=False)
            )
        evaluation = evaluate(context, [EventArrives(context, expected_events)], TimeLimit(self.within))
        evaluation.late += repeats
        success = passed(f"no event was repeated, or overdue (limit: {took(self.within)})", judged=evaluation.met)
        failure = f"events were missing, late or repeated {count(len(evaluation.late), 'time')}"
        untested = "no event could be judged. Add a step such as `event deploy`, or remove this check."
        return evaluation.verdict(success, failure=failure, subject="event", untested=untested)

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


class _ExpectedEvent(NamedTuple):
    """An event that was sent while an agent was up, and its delivery there."""

    sent: EventSent
    delivery: EventDelivered | None


class EventArrives(Property[_ExpectedEvent]):
    """An observer receives each event that was sent in its pool. `expected_events` lists them for each observer."""

    def __init__(self, context: CheckContext, expected_events: dict[str, list[_ExpectedEvent]]) -> None:
        super().__init__(context)
        self._expected_events = expected_events
        delivered_at: dict[EventSent, dict[Process, float]] = {}
        for agent, own in expected_events.items():
            for sent, delivery in own:
                times = delivered_at.setdefault(sent, {})
                if delivery and (process := self.world.process_at(agent, delivery.at)):
                    times[process] = delivery.at
        self._news = {sent: self._news_of(sent, times) for sent, times in delivered_at.items()}

    def _news_of(self, sent: EventSent, delivered_at: dict[Process, float]) -> News:
        sender = self.world.process_at(sent.agent, sent.at)
        return News(
            self.context,
            Disturbance(sent.at, "it was sent", describes_subject=True),
            [sender] if sender else [],
            delivered_at,
        )

    def subjects(self, observer: str) -> Sequence[_ExpectedEvent]:
        return self._expected_events.get(observer, ())

    def precondition(self, epoch: Epoch, observer: Process, subject: _ExpectedEvent) -> Precondition:
        sent = subject.sent
        if epoch.ended <= sent.at or not observer.covers(sent.at):
            return None
        if sent.agent not in self.context.epochs.at(sent.at).pool_of(observer.agent):
            return None
        before = Span(observer.began, sent.at)
        has_joined = (
            self.world.claims.first_time(observer.agent, original_of(sent.agent), [Status.ALIVE], before) < inf
        )
        if not (has_joined or subject.delivery):  # a join skips the events from before it
            return Exemption(f"the start of {observer.agent}")
        return self._news[sent].precondition(epoch, observer.agent)

    def wrong_spans(self, window: CheckWindow, subject: _ExpectedEvent) -> Iterator[WrongSpan]:
        sent, delivery = subject
        delivered_at = delivery.at if delivery else inf
        if delivered_at > window.span.began:
            agent = window.observer.agent
            symptom = Symptom(agent, sent.name, Truth.SENT, Claim.LATE if delivery else Claim.MISSING)
            describe = partial(
                WrongAnswer, f"{agent} did not receive the event `{sent.name}`", "", delivery or sent, symptom
            )
            yield WrongSpan(Span(sent.at, delivered_at if delivered_at < window.span.ended else inf), describe)


def _events_by_agent(context: CheckContext) -> Iterator[tuple[str, list[EventSent], list[EventDelivered]]]:
    """For each distinct event and each agent, yield the agent, the event's sends, and its deliveries there."""
    sends: dict[tuple[str, str], list[EventSent]] = {}
    for sent in context.history.of(EventSent):
        sends.setdefault((sent.name, sent.payload), []).append(sent)
    deliveries: dict[tuple[str, str, str], list[EventDelivered]] = {}
    for delivery in context.history.of(EventDelivered):
        deliveries.setdefault((delivery.name, delivery.payload, delivery.agent), []).append(delivery)
    for name, payload in sends:
        for agent in context.observers:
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
                allowed = bisect_right(sent_at, delivery.at)
                text = f"{agent} received the event `{delivery.name}` {count(number, 'time')} (limit: {allowed})"
                yield Evidence(delivery.at, text, delivery, symptom)
                break

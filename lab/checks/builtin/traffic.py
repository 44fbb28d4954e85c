"""The checker for traffic that never dies down."""

from bisect import bisect_left, bisect_right
from itertools import pairwise
from math import inf
from statistics import mean
from typing import Annotated, Final, Literal

from msgspec import Meta
from msgspec.structs import replace

from moot.lab.checks.checker import Checker
from moot.lab.checks.context import CheckContext
from moot.lab.checks.gaps import RETRY
from moot.lab.checks.verdicts import (
    Evidence,
    Outcome,
    Verdict,
    failed,
    not_yet_due,
    nothing_to_judge,
    passed,
    too_early,
    took,
)
from moot.lab.history.capabilities import Observable
from moot.lab.history.records import RESOLUTION, Sample
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language.amounts import Seconds
from moot.lab.language.operations import Request
from moot.lab.world.epochs import STARTED, Epoch
from moot.lab.world.processes import Span

IDLE_MIN: Final = 1.0
"""A lower idle rate counts as this one, so that a single message is not a storm."""


class TrafficSettles(Checker):
    """At most `within` seconds after a disturbance, traffic is back below `factor` times the idle rate.

    If an idle member sends 4 messages per second and moot-3 is killed at 20 s, the average member may send at most 12
    per second between 45 s and 55 s.

    The idle rate is measured in the `window` before the first operation, and is unknown if no member has a peer. The
    limit grows with the average number of running peers. Traffic is not judged while a running member is paused or
    affected by a fault. Where the network counts packets, UDP is also judged alone, because busy TCP would hide a
    storm.
    """

    within: Seconds = 25.0
    factor: Annotated[float, Meta(ge=1.0)] = 3.0
    window: Seconds = 10.0

    def needs(self) -> list[Observable]:
        return [Observable.TRAFFIC]

    def judge(self, context: CheckContext) -> Verdict:
        disturbances = _disturbances(context)
        if not disturbances:
            return nothing_to_judge(
                "nothing disturbed the cluster. Add a step such as `kill 3`, or remove this check."
            )
        if not _average_peers(context.epochs.at(disturbances[0] - self.window)):
            return nothing_to_judge(
                "the idle rate is unknown, because no member had a peer before the first operation. "
                "Start the members in one pool, or remove this check."
            )
        if disturbances[0] - self.window < (context.world.formed_at or 0.0):
            return self._without_idle_rate()
        samples = context.history.of(Sample)
        verdicts = [self._judge_traffic(context, _Traffic(context, samples, "messages"), disturbances)]
        if any(sample.datagrams for sample in samples):
            verdicts.append(self._judge_traffic(context, _Traffic(context, samples, "datagrams"), disturbances))
        violations = [verdict for verdict in verdicts if verdict.outcome is Outcome.FAILED]
        undecided = [verdict for verdict in verdicts if verdict.outcome is Outcome.INCONCLUSIVE]
        return [*violations, *undecided, *verdicts][0]

    def _without_idle_rate(self) -> Verdict:
        return nothing_to_judge(
            f"the idle rate is unknown. Wait more than {took(self.window)} before the first operation."
        )

    def _judge_traffic(self, context: CheckContext, traffic: _Traffic, disturbances: list[float]) -> Verdict:
        """The limit is `factor` times the idle rate, and grows in proportion if the members have gained peers."""
        idle = traffic.rate(disturbances[0] - self.window, disturbances[0])
        if idle is None:
            return self._without_idle_rate()
        idle_peers = _average_peers(context.epochs.at(disturbances[0] - self.window))
        loud = []
        rates = []
        decided_at = None
        unmeasured: Verdict | None = None
        for at, following in pairwise([*disturbances, inf]):
            until = min(following, context.world.end)
            epoch = context.epochs.at(at + RESOLUTION)
            if not epoch.is_calm:
                continue
            growth = max(1.0, _average_peers(epoch) / idle_peers)  # some programs send to every peer
            limit = self.factor * growth * max(idle, IDLE_MIN)
            deadline = at + self.within + self.window
            for end in sorted({min(deadline, until), until}):
                # an overload makes members suspect each other, often just before the lab notices it
                is_judged = end - self.window >= at and not context.blames_lab(end - self.window, end)
                rate = traffic.rate(end - self.window, end) if is_judged else None
                if rate is not None and rate <= limit:
                    rates.append(rate)
                elif rate is not None and end >= deadline:
                    rates.append(rate)
                    since = end - self.window
                    text = (
                        f"the average member still sent {rate:.1f} {traffic.counter}/s {took(since - at)} after "
                        f"the disturbance at {at:.1f}s (limit: {limit:.1f}/s, idle rate: {idle:.1f}/s)"
                    )
                    loud.append(Evidence(since, text, symptom=Symptom("", traffic.counter, Truth.IDLE, Claim.BUSY)))
                elif following == inf and end < deadline:
                    decided_at = deadline
            if deadline <= until and traffic.is_missing(until - self.window, until):
                reason = f"the traffic could not be measured {took(until - at)} after a disturbance. {RETRY}"
                unmeasured = unmeasured or too_early(reason, until + self.window if following == inf else None)
        highest = max(rates, default=0.0)
        if loud:
            summary = f"traffic stayed at {highest:.1f} {traffic.counter}/s per member; the idle rate is {idle:.1f}"
            return failed(summary, loud, idle=idle, rate=highest)
        if decided_at is not None:
            return not_yet_due("the run ended too early after the last disturbance", decided_at)
        if unmeasured is not None and (not rates or unmeasured.decided_at is not None):
            return unmeasured
        if not rates:
            return nothing_to_judge(
                "traffic had no time to settle. End all faults, and wait longer between operations."
            )
        summary = f"traffic returned to {highest:.1f} {traffic.counter}/s per member; the idle rate is {idle:.1f}"
        # A cluster that has stopped working is quiet too, so a default check must not pass a run for that.
        return replace(passed(summary, idle=idle, rate=highest), is_vacuous=True)


def _average_peers(epoch: Epoch) -> float:
    """How many other running members the average running member has in its pool."""
    sizes = [len(pool & epoch.agents_up) for pool in {epoch.pool_of(agent) for agent in epoch.up}]
    return sum(size * (size - 1) for size in sizes) / sum(sizes) if sizes else 0.0


def _disturbances(context: CheckContext) -> list[float]:
    """The beginnings of the epochs, and the times at which requests and overloads began and ended."""
    world = context.world
    spans = [Span(each.began, each.at) for each in world.commands if isinstance(each.operation, Request)]
    spans += context.excusing_overloads
    times = {at for span in spans for at in span}
    times.update(epoch.began for epoch in context.epochs if epoch.disturbance.text != STARTED)
    return sorted(times)


class _Traffic:
    """One of the observers' counters over time."""

    def __init__(
        self, context: CheckContext, samples: list[Sample], counter: Literal["messages", "datagrams"]
    ) -> None:
        self.counter = counter
        self._context = context
        self._readings: dict[str, list[tuple[float, int]]] = {}
        """Only for the observers that have this counter. In a mixed pool, some may lack it."""
        observers = set(context.observers)
        for sample in samples:
            sent = getattr(sample, counter)
            if sent is not None and sample.agent in observers:
                self._readings.setdefault(sample.agent, []).append((sample.at, sent))

    def rate(self, since: float, until: float) -> float | None:
        """The mean rate per second of the members that ran throughout an interval, or None without samples."""
        rates = []
        for agent, readings in self._readings.items():
            inside = readings[bisect_left(readings, (since, -inf)) : bisect_right(readings, (until, inf))]
            if not inside or not self._context.runs(agent, Span(since, until)):
                continue
            first_at, first = inside[0]
            last_at, last = inside[-1]
            if first_at < last_at:
                rates.append((last - first) / (last_at - first_at))
        return mean(rates) if rates else None

    def is_missing(self, since: float, until: float) -> bool:
        """Whether members ran throughout an interval, but the lab has too few samples for a rate."""
        has_run = any(self._context.runs(agent, Span(since, until)) for agent in self._readings)
        return has_run and self.rate(since, until) is None

"""The checker for traffic that never dies down."""

from itertools import pairwise
from math import inf
from statistics import mean
from typing import Annotated, Final, Literal

from msgspec import Meta

from moot.lab.checks.agreement import disturbances_of, share_of_time
from moot.lab.checks.checker import Checker
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Evidence, Outcome, Verdict, holds, too_early, took, unknown, violated
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Observable
from moot.lab.model.history.records import Command, Sample
from moot.lab.model.operations import Request
from moot.lab.model.symptoms import Claim, Symptom, Truth

IDLE_MIN: Final = 1.0
"""A lower idle rate counts as this one, so that a single message is not a storm."""


class Quiet(Checker):
    """At most `within` seconds after a disturbance, traffic is back below `factor` times the idle rate.

    A rate is the number of messages that an average member sends per second, measured over `window` seconds. The idle
    rate is that of the window before the first operation. Every operation is a disturbance. Traffic is not judged
    while a fault is active or a member is paused. Where the network counts packets, UDP is also judged by itself,
    because a busy TCP protocol such as Raft would hide a storm of gossip.
    """

    within: Seconds = 30.0
    factor: Annotated[float, Meta(ge=1.0)] = 2.0
    window: Seconds = 5.0

    def needs(self) -> list[Observable]:
        return [Observable.TRAFFIC]

    def judge(self, run: Timeline) -> Verdict:
        disturbances = _disturbances(run)
        if not disturbances:
            return unknown("there was no disturbance")
        verdicts = [self._judge_traffic(run, _Traffic(run, "messages"), disturbances)]
        if any(sample.datagrams for sample in run.history.of(Sample)):
            verdicts.append(self._judge_traffic(run, _Traffic(run, "datagrams"), disturbances))
        violations = [verdict for verdict in verdicts if verdict.outcome is Outcome.VIOLATED]
        undecided = [verdict for verdict in verdicts if verdict.outcome is Outcome.UNKNOWN]
        return [*violations, *undecided, *verdicts][0]

    def _judge_traffic(self, run: Timeline, traffic: "_Traffic", disturbances: list[float]) -> Verdict:
        idle = traffic.rate(disturbances[0] - self.window, disturbances[0])
        if idle is None or disturbances[0] - self.window < run.formed_at:
            return unknown(f"the idle rate is unknown; begin the first step after more than {took(self.window)}")
        loud = []
        rates = []
        decided_at = None
        unjudged = 0.0
        for at, following in pairwise([*disturbances, inf]):
            until = min(following, run.end)
            if run.lasting_faults_at(at) or run.awake(at) != run.running(at):
                unjudged += until - at
                continue
            deadline = at + self.within + self.window
            for end in sorted({min(deadline, until), until}):
                rate = traffic.rate(end - self.window, end) if end - self.window >= at else None
                if rate is not None and rate <= self.factor * max(idle, IDLE_MIN):
                    rates.append(rate)
                elif rate is not None and end >= deadline:
                    rates.append(rate)
                    since = end - self.window
                    text = f"{rate:.1f} {traffic.counter}/s per member, {took(since - at)} after a disturbance"
                    loud.append(Evidence(since, text, symptom=Symptom("", traffic.counter, Truth.IDLE, Claim.BUSY)))
                elif following == inf and end < deadline:
                    decided_at = deadline
        highest = max(rates, default=0.0)
        if loud:
            summary = f"traffic stayed at {highest:.1f} {traffic.counter}/s per member; the idle rate is {idle:.1f}"
            return violated(summary, loud, idle=idle, rate=highest)
        if decided_at is not None:
            return too_early("the run ended too early after the last disturbance; increase `settle`", decided_at)
        if not rates:
            return unknown("faults and disturbances left no time to calm down")
        summary = f"traffic returned to {highest:.1f} {traffic.counter}/s per member; the idle rate is {idle:.1f}"
        verdict = holds(summary, idle=idle, rate=highest)
        return verdict.noting(share_of_time("not judged", unjudged, run.end - disturbances[0]))


def _disturbances(run: Timeline) -> list[float]:
    """The disturbances of `convergence`, and the times at which requests began and ended."""
    requests = [command for command in run.history.of(Command) if isinstance(command.operation, Request)]
    disturbed = (disturbance.at for disturbance in disturbances_of(run))
    return sorted({*disturbed, *(at for command in requests for at in (command.began, command.at))})


class _Traffic:
    """One of the observers' counters over time."""

    def __init__(self, run: Timeline, counter: Literal["messages", "datagrams"]) -> None:
        self.counter = counter
        self._run = run
        self._readings: dict[str, list[tuple[float, int]]] = {agent: [] for agent in run.observers}
        for sample in run.history.of(Sample):
            sent = getattr(sample, counter)
            if sent is not None and sample.agent in self._readings:
                self._readings[sample.agent].append((sample.at, sent))

    def rate(self, since: float, until: float) -> float | None:
        """The mean rate per second of the members that ran throughout an interval, or None without samples."""
        rates = []
        for agent, readings in self._readings.items():
            inside = [(at, sent) for at, sent in readings if since <= at <= until]
            if not inside or not self._run.runs(agent, since, until):
                continue
            first_at, first = inside[0]
            last_at, last = inside[-1]
            if first_at < last_at:
                rates.append((last - first) / (last_at - first_at))
        return mean(rates) if rates else None

"""The checker for traffic that never dies down."""

from bisect import bisect_left, bisect_right
from itertools import pairwise
from math import inf
from operator import attrgetter
from statistics import mean
from typing import Annotated

from msgspec import Meta

from moot.lab.checks.checker import Checker
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, holds, too_early, took, unknown, violated
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Observable
from moot.lab.model.history.records import Command, FaultBegan, FaultEnded, Life, LifeEvent, Sample, Waited


class Quiet(Checker):
    """At most `within` seconds after a disturbance, traffic is back below `factor` times the idle rate.

    A rate is the number of messages that an average member sends per second, measured over `window` seconds. The idle
    rate is that of the window before the first operation. Every operation is a disturbance. Traffic is not judged
    while a fault is active or a member is paused.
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
        traffic = _Traffic(run)
        ready_at = next((wait.at for wait in run.history.of(Waited) if wait.is_startup), 0.0)
        idle = traffic.rate(disturbances[0] - self.window, disturbances[0])
        if idle is None or disturbances[0] - self.window < ready_at:
            return unknown(f"the idle rate is unknown; begin the first step after more than {took(self.window)}")
        loud = []
        rates = []
        decided_at = None
        for at, following in pairwise([*disturbances, inf]):
            until = min(following, run.end)
            if run.faults_at(at) or any(pause.covers(at) for pauses in run.pauses.values() for pause in pauses):
                continue
            deadline = at + self.within + self.window
            for end in sorted({min(deadline, until), until}):
                rate = traffic.rate(end - self.window, end) if end - self.window >= at else None
                if rate is not None and rate <= self.factor * idle:
                    rates.append(rate)
                elif rate is not None and end >= deadline:
                    rates.append(rate)
                    text = f"members send {rate:.1f} messages/s, {took(end - self.window - at)} after a disturbance"
                    loud.append(Evidence(end - self.window, f"{text}; the idle rate is {idle:.1f}"))
                elif following == inf and end < deadline:
                    decided_at = deadline
        highest = max(rates, default=0.0)
        if loud:
            summary = f"traffic stayed at {highest:.1f} messages/s per member; the idle rate is {idle:.1f}"
            return violated(summary, loud, idle=idle, rate=highest)
        if decided_at is not None:
            return too_early("the run ended too early after the last disturbance; increase `settle`", decided_at)
        if not rates:
            return unknown("faults and disturbances left no time to calm down")
        summary = f"traffic returned to {highest:.1f} messages/s per member; the idle rate is {idle:.1f}"
        return holds(summary, idle=idle, rate=highest)


def _disturbances(run: Timeline) -> list[float]:
    """When operations began and ended, and when processes or faults changed. The initial starts are not included."""
    times = set()
    for record in run.history.records:
        match record:
            case Command():
                times |= {record.began, record.at}
            case Life(what=LifeEvent.STARTED):
                continue  # the later starts are part of a command
            case Life() | FaultBegan() | FaultEnded():
                times.add(record.at)
    return sorted(times)


class _Traffic:
    """The observers' message counters over time."""

    def __init__(self, run: Timeline) -> None:
        self._run = run
        self._samples: dict[str, list[Sample]] = {agent: [] for agent in run.observers}
        for sample in run.history.of(Sample):
            if sample.messages is not None and sample.agent in self._samples:
                self._samples[sample.agent].append(sample)

    def rate(self, since: float, until: float) -> float | None:
        """The mean messages per second of the members that ran throughout an interval, or None without samples."""
        rates = []
        for agent, samples in self._samples.items():
            start = bisect_left(samples, since, key=attrgetter("at"))
            inside = samples[start : bisect_right(samples, until, key=attrgetter("at"))]
            if inside and inside[0].at < inside[-1].at and self._run.runs(agent, since, until):
                sent = (inside[-1].messages or 0) - (inside[0].messages or 0)
                rates.append(sent / (inside[-1].at - inside[0].at))
        return mean(rates) if rates else None

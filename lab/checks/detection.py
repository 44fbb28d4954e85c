"""The checker for completeness, which is the first property of a failure detector: every crash is detected."""

from collections.abc import Iterator, Sequence
from statistics import median

from moot.gossip.text import count
from moot.lab.checks.checker import Checker
from moot.lab.checks.excuses import Deadlines
from moot.lab.checks.gaps import list_gaps
from moot.lab.checks.heartbeats import Servers
from moot.lab.checks.timeline import Lifetime, Timeline
from moot.lab.checks.verdicts import Verdict, holds, took, wrong_view
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Observable
from moot.lab.model.symptoms import Truth
from moot.lab.model.views import GONE


class Detection(Checker):
    """Every observer marks a crashed member as failed or left, or removes it, in at most `within` seconds.

    Until then, agents keep sending requests to the dead member. An observer's time starts again after it was paused
    or isolated. The figures are the minimum, median, 99th percentile and maximum latency in seconds. If there are
    several crashes, each figure is the highest of them.
    """

    within: Seconds = 60.0

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        deadlines = Deadlines(run, self.within, list_gaps(run))
        figures = {"first": 0.0, "median": 0.0, "p99": 0.0, "last": 0.0}
        for crash in run.crashes():
            if latencies := sorted(self._latencies(run, crash, deadlines)):
                figures = {name: max(figures[name], value) for name, value in _statistics(latencies).items()}
        success = holds(f"detected after {took(figures['first'])}, by all after {took(figures['last'])}", **figures)
        failure = f"{count(len(deadlines.evidence), 'view')} did not show a crash within {took(self.within)}"
        return deadlines.verdict(success, failure=failure, subject="crash")

    def _latencies(self, run: Timeline, crash: Lifetime, deadlines: Deadlines) -> Iterator[float]:
        """Yield how long each observer took, which is `inf` if it never detected the crash."""
        until = run.absent_until(crash.member, crash.ended)
        servers = Servers(run, crash.agent) if crash.agent in run.heartbeat_clients else None
        for observer in run.observers:
            life = run.life_at(observer, crash.ended)
            if life is None or observer == crash.agent or run.status(observer, crash.member, crash.ended) in GONE:
                continue
            seen_at = run.first_seen(observer, crash.member, GONE, crash.ended, life.ended)
            hindrances = servers.hindrances(observer) if servers else ()
            deadline = deadlines.judge(observer, crash.ended, seen_at, until=until, hindrances=hindrances)
            if deadline is None:
                continue
            if seen_at > deadline:
                seen = run.view(observer, crash.member, deadline)
                when = f"{took(deadline - crash.ended)} after the crash"
                deadlines.evidence.append(wrong_view(deadline, seen, Truth.DEAD, when))
            yield seen_at - crash.ended


def _statistics(ordered: Sequence[float]) -> dict[str, float]:
    p99 = ordered[int(0.99 * len(ordered))]
    return {"first": ordered[0], "median": median(ordered), "p99": p99, "last": ordered[-1]}

"""The checker for the responses of the members' HTTP API."""

from math import inf

from moot.common.text import count
from moot.lab.checks.checker import Checker
from moot.lab.checks.context import CheckContext
from moot.lab.checks.verdicts import Evidence, Verdict, failed, inconclusive, passed, took
from moot.lab.history.capabilities import Observable
from moot.lab.history.records import (
    HttpProbe,
)
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language.amounts import Seconds
from moot.lab.world.processes import Span


class HttpResponds(Checker):
    """Every agent that is not paused answers each HTTP request in at most `within` seconds.

    An agent's API can hang even though its gossip still works.
    """

    within: Seconds = 1.0

    def needs(self) -> list[Observable]:
        return [Observable.HTTP]

    def judge(self, context: CheckContext) -> Verdict:
        sent = [probe for probe in context.history.of(HttpProbe) if probe.agent in context.observers]
        probes = [probe for probe in sent if not self._was_held_up(context, probe)]
        if not probes:
            return inconclusive(
                "no HTTP response times were measured. Let the agents run for longer, or remove this check."
            )
        late = []
        for probe in probes:
            if probe.seconds is None:
                symptom = Symptom("", probe.agent, Truth.RUNNING, Claim.MISSING)
                text = f"{probe.agent} did not answer an HTTP request (limit: {took(self.within)})"
                late.append(Evidence(probe.at, text, probe, symptom))
            elif probe.seconds > self.within:
                symptom = Symptom("", probe.agent, Truth.RUNNING, Claim.LATE)
                text = f"{probe.agent} took {took(probe.seconds)} to answer an HTTP request"
                late.append(Evidence(probe.at, f"{text} (limit: {took(self.within)})", probe, symptom))
        slowest = max((probe.seconds for probe in probes if probe.seconds is not None), default=0.0)
        metrics = {"slowest": slowest, "asked": len(probes)}
        if late:
            verdict = failed(f"{count(len(late), 'answer')} late or missing", late, **metrics)
        else:
            verdict = passed(f"{count(len(probes), 'answer')} within {took(slowest)}", **metrics)
        ignored = len(sent) - len(probes)
        return verdict.noting(f"{ignored} not judged, because the agent was paused or down" if ignored else "")

    def _was_held_up(self, context: CheckContext, probe: HttpProbe) -> bool:
        """Whether the agent exited, or was paused for half of the time limit, before its answer was due."""
        context = context.with_shortest(min(context.shortest, self.within / 2))
        due = probe.at + min(self.within, inf if probe.seconds is None else probe.seconds)
        return not context.runs(probe.agent, Span(probe.at, due)) or context.blames_lab(probe.at, due)

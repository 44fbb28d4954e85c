"""Checkers for user events, keys, the HTTP API, commands and scenario goals."""

from bisect import bisect_right
from collections import Counter
from collections.abc import Sequence
from math import inf

from moot.gossip.text import count
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, holds, took, unknown, violated
from moot.lab.model.history import UNANSWERED, Command, EventDelivered, EventSent, KeyState, Sample, Waited


def delivery(run: Timeline, *, within: float = 30.0) -> Verdict:
    """Every agent that keeps running receives each user event exactly once, in at most `within` seconds.

    Events trigger handler scripts, so a lost or repeated event means a lost or repeated action.
    """
    sent: dict[tuple[str, str], list[float]] = {}
    for event in run.history.of(EventSent):
        sent.setdefault((event.name, event.payload), []).append(event.at)
    wrong: list[Evidence] = []
    judged = undecided = 0
    for (name, payload), sends in sent.items():
        delivered = [
            record for record in run.history.of(EventDelivered) if (record.name, record.payload) == (name, payload)
        ]
        for agent, lives in run.lives.items():
            arrivals = [record.at for record in delivered if record.agent == agent]
            for life in lives:
                own = [at for at in arrivals if life.began <= at <= life.ended]
                repeats = [at for number, at in enumerate(own, 1) if number > bisect_right(sends, at)]
                if repeats:
                    wrong.append(Evidence(repeats[0], f"{agent} got {name} {len(own)} times"))
            expected = [at for at in sends if run.runs(agent, at, min(at + within, run.end))]
            judged += len(expected)
            for at, arrived in zip(expected, _matched(expected, arrivals, within), strict=True):
                if at + within < arrived < inf:
                    text = f"{agent} did not get {name} until {took(arrived - at)} after it was sent"
                    wrong.append(Evidence(arrived, text))
                elif arrived == inf and at + within > run.end:
                    undecided += 1
                elif arrived == inf:
                    text = f"{agent} did not get {name} within {took(within)}"
                    wrong.append(Evidence(at + within, text))
    if wrong:
        return violated(f"events were missing, late or repeated {count(len(wrong), 'time')}", wrong, judged=judged)
    if undecided or not judged:
        return unknown("the run ended too early after an event" if undecided else "no event was sent")
    return holds(f"every event was delivered within {took(within)}", judged=judged)


def _matched(sends: Sequence[float], arrivals: Sequence[float], within: float) -> list[float]:
    """Pair each send of a repeated event with an arrival time (`inf` if none), preferring on-time arrivals."""
    rest = list(arrivals)
    found = [inf] * len(sends)
    for limit in (within, inf):
        for number, sent in enumerate(sends):
            if found[number] == inf:
                found[number] = next((at for at in rest if sent <= at <= sent + limit), inf)
                if found[number] < inf:
                    rest.remove(found[number])
    return found


def key_coverage(run: Timeline) -> Verdict:
    """At the end of the run all agents have the same keys and the same primary key.

    An agent cannot read messages that are encrypted with a key that it lacks.
    """
    last = {state.agent: state for state in run.history.of(KeyState)}
    running = [last[agent] for agent in run.lives if agent in last and run.life_at(agent, run.end)]
    if not running:
        return unknown("no agent reported its keys")
    keyrings = {state.agent: (*state.keys[:1], *sorted(state.keys[1:])) for state in running}
    keys, number = Counter(keyrings.values()).most_common(1)[0]
    common = ", ".join(keys) or "no key"
    other = [
        Evidence(state.at, f"{state.agent} has {', '.join(state.keys) or 'no key'}; most agents have {common}")
        for state in running
        if keyrings[state.agent] != keys
    ]
    if other:
        return violated(f"{count(len(other), 'agent')} with different keys", other, same=number, agents=len(running))
    return holds(f"{count(number, 'agent')} with {common}", same=number, agents=len(running))


def answered(run: Timeline, *, within: float = 1.0) -> Verdict:
    """Every agent that is not paused answers each HTTP request in at most `within` seconds.

    An agent's API can hang even though its gossip still works.
    """
    late = []
    latencies = []
    for sample in run.history.of(Sample):
        if sample.http != -1.0 and run.runs(sample.agent, sample.at, sample.at):
            latencies.append(sample.http)
            if sample.http == UNANSWERED:
                late.append(Evidence(sample.at, f"{sample.agent} did not answer"))
            elif sample.http > within:
                late.append(Evidence(sample.at, f"{sample.agent} answered after {took(sample.http)}"))
    slowest = max(latencies, default=0.0)
    if late:
        return violated(f"{count(len(late), 'answer')} late or missing", late, slowest=slowest, asked=len(latencies))
    if not latencies:
        return unknown("no HTTP response times were measured")
    return holds(f"{len(latencies)} answers within {took(slowest)}", slowest=slowest, asked=len(latencies))


def commands(run: Timeline, *, failed: float = 0.0, within: float = inf) -> Verdict:
    """Commands succeed in time. `failed` limits the number of failures, and `within` is the time limit in seconds."""
    given = run.history.of(Command)
    wrong = [Evidence(command.at, f"{command.operation}: {command.error}") for command in given if command.error]
    slow = [command for command in given if command.seconds > within]
    late = [Evidence(command.at, f"{command.operation} took {took(command.seconds)}") for command in slow]
    slowest = max((command.seconds for command in given), default=0.0)
    evidence = (wrong if len(wrong) > failed else []) + late
    if evidence:
        summary = f"{count(len(evidence), 'command')} failed or took too long"
        return violated(summary, evidence, failed=len(wrong), slowest=slowest)
    if not given:
        return unknown("no command was run")
    return holds(f"{count(len(given), 'command')} within {took(slowest)}", failed=len(wrong), slowest=slowest)


def reached(run: Timeline) -> Verdict:
    """Every step that waits for a goal reaches it in time."""
    waits = run.history.of(Waited)
    missed = [
        Evidence(wait.at, f"{wait.goal}: not within {took(wait.seconds)}") for wait in waits if not wait.reached
    ]
    if missed:
        return violated(f"{count(len(missed), 'goal')} not reached in time", missed, waits=len(waits))
    if not waits:
        return unknown("no step waited for a goal")
    longest = max(wait.seconds for wait in waits)
    return holds(f"{count(len(waits), 'goal')} reached within {took(longest)}", waits=len(waits), longest=longest)

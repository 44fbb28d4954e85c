"""The verdicts of a simulated run survive if the run is seen less well, or if a negligible fault is added to it."""

from collections.abc import Iterator
from itertools import product
from math import floor, inf
from random import Random

from msgspec.structs import replace

from moot.lab.checks.builtin.accuracy import Accuracy
from moot.lab.checks.context import CheckContext
from moot.lab.checks.judge import judge
from moot.lab.checks.registry import checker_for
from moot.lab.checks.results import Result
from moot.lab.checks.selection import IMPLICIT_CHECKS
from moot.lab.checks.verdicts import Evidence, Outcome, Verdict, inconclusive
from moot.lab.history.capabilities import Capabilities, Observable
from moot.lab.history.history import History
from moot.lab.history.records import Life, Record, Refuted, Seen
from moot.lab.history.symptoms import Claim
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.language.views import Status
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.world.processes import Process, Span
from moot.lab.world.world import World
from tests.support.runs import fault, pause

INTERVAL = 0.2
SEVERAL_POLLS = 3 * INTERVAL
CAPABILITIES = Capabilities("polled", (Observable.MEMBERS,), INTERVAL, is_exact=False)
BLIP = 0.05
ON_VIEWS = ["accuracy", "convergence", "detection", "left-stays-left", "no-resurrection", "prune-removes-dead"]


def polled(history: History) -> History:
    """What polling would show: each change up to one interval late, and no suspicions, incarnations or accusers."""
    world = World.of(history)
    records: list[Record] = [
        replace(record, capabilities=CAPABILITIES) if isinstance(record, Life) else record
        for record in history.records
        if not isinstance(record, Seen | Refuted)
    ]
    for observer, subject in product(world.by_agent, sorted(world.claims.listed)):
        changes = world.claims.changes(observer, subject)
        shown: dict[Process, tuple[Status, str]] = {}
        for at in sorted({next_poll(world, observer, seen.at) for seen in changes}):
            if at < world.end and (life := world.process_at(observer, at)):
                seen = world.view(observer, subject, at)
                entry = seen.status, "" if seen.status is Status.NONE else seen.address
                if shown.get(life, (Status.NONE, "")) != entry:
                    shown[life] = entry
                    records.append(Seen(at, observer, subject, seen.status, address=seen.address))
    return replace(history, records=sorted(records, key=lambda record: record.at))


def next_poll(world: World, observer: str, at: float) -> float:
    pauses = [pause for process in world.by_agent[observer] for pause in process.pauses]
    at = next((span.ended for span in pauses if span.covers(at)), at)
    return (floor(at / INTERVAL) + 1) * INTERVAL if at < inf else inf


def lasts_several_polls(world: World, evidence: Evidence) -> bool:
    seen = evidence.record
    if not isinstance(seen, Seen) or evidence.symptom is None or evidence.symptom.claim is Claim.SUSPECT:
        return False
    timeline = world.claims.timeline(seen.observer, seen.subject, Span(evidence.at, evidence.at + SEVERAL_POLLS))
    return evidence.at + SEVERAL_POLLS < world.end and all(later.status is seen.status for _, later in timeline)


def with_blips(history: History, moments: list[float]) -> Iterator[History]:
    """Yield copies with a brief pause or cut of a running member, around these moments and at random ones."""
    context = CheckContext(history)
    world = context.world
    rng = Random(history.digest())
    for at in [*moments, rng.uniform(0, world.end), rng.uniform(0, world.end)]:
        awake = [name for name in sorted(world.by_agent) if context.runs(name, Span(at, at + BLIP))]
        for name in rng.sample(awake, min(len(awake), 3)):
            for blip in (pause(at, at + BLIP, name), fault(at, at + BLIP, f"cut {name}")):
                yield replace(history, records=sorted([*history.records, *blip], key=lambda record: record.at))


def verdict_of(scenario: Scenario, expect: Expect, history: History) -> Verdict:
    """The verdict of one check. The others are switched off, which saves time."""
    others = (Expect(check=check, off=True) for check in IMPLICIT_CHECKS)
    verdicts = judge(replace(scenario, expects=(expect, *others)), history, checks_of_recipes).verdicts
    return verdicts[0][1] if verdicts else inconclusive("a lenient check had nothing to say")


def check_same_run(result: Result) -> None:
    """Assert that neither polling nor a blip turns a verdict around."""
    scenario, history = result.scenario, result.history
    expects = [expect for expect, _ in result.verdicts]
    world = World.of(history)
    reduced = polled(history)
    for expect in [*expects, *(Expect(check=check) for check in ON_VIEWS)]:
        verdict, less = verdict_of(scenario, expect, history), verdict_of(scenario, expect, reduced)
        if verdict.outcome is Outcome.PASSED:
            assert less.outcome is not Outcome.FAILED, (expect, less)
        if verdict.outcome is not Outcome.FAILED:
            continue
        checker = checker_for(expect)
        tolerated = checker.max_false_failures if isinstance(checker, Accuracy) else 0
        if sum(lasts_several_polls(world, evidence) for evidence in verdict.evidence) > tolerated:
            assert less.outcome is not Outcome.PASSED or less.metrics.get("second_hand"), (expect, verdict, less)
        first = verdict.evidence[0].at
        for seen_as, before in ((history, verdict), (reduced, less)):
            for changed in with_blips(seen_as, [first - 1, first - BLIP / 2]) if before.evidence else ():
                assert verdict_of(scenario, expect, changed).outcome is not Outcome.PASSED, (expect, before)

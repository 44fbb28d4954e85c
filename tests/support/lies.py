"""Plants lies in the histories of generated cases that pass, as mutation testing plants bugs in code.

This module reads only facts and claims. It must know nothing of excuses, preconditions or exemptions.
"""

from collections.abc import Iterable, Iterator
from math import inf
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from moot.lab.history.history import History
from moot.lab.history.records import Listing, Record, Sample, Seen
from moot.lab.language.scenario import Scenario
from moot.lab.language.views import GONE, Status
from moot.lab.runs.simulated import run
from moot.lab.search.cases import Target, generate
from moot.lab.world.processes import Process, Span
from moot.lab.world.world import World
from tests.support.simulated import do, scenario_of

CALM = 800.0
"""The longest deadline in a case with five members is 750 s."""
FAULT_TIME = 400.0
"""An isolated member has 180 s to drop four peers, and as long again after an excused return."""
REVIVALS = 10


class Lie(NamedTuple):
    """From `since` on, these records replace those of one entry."""

    kind: str
    observer: str
    member: str
    since: float
    records: list[Seen]

    def __str__(self) -> str:
        return f"{self.kind}: {self.observer} about {self.member}, from {self.since:.1f}s"

    def planted_in(self, history: History) -> History:
        def is_replaced(record: Record) -> bool:
            is_entry = isinstance(record, Seen) and (record.observer, record.subject) == (self.observer, self.member)
            return is_entry and record.at >= self.since

        kept = [record for record in history.records if not is_replaced(record)]
        return with_records(replace(history, records=kept), self.records)


def with_records(history: History, records: Iterable[Record]) -> History:
    return replace(history, records=sorted([*history.records, *records], key=lambda record: record.at))


def calm_run(seed: int) -> tuple[Scenario, History]:
    """A case, and a run of it that stays calm beyond every deadline."""
    case = generate(Target(), seed)
    return case, _passed_history(replace(case, settle=CALM), seed)


def _passed_history(case: Scenario, seed: int) -> History:
    """It has no samples, which saves time."""
    result = run(case, seed)
    assert result.as_expected, f"case {seed} does not pass, even without a lie"
    records: list[Record] = [record for record in result.history.records if not isinstance(record, Sample)]
    return replace(result.history, records=records)


def lasting_lies(history: History, rng: Random) -> list[Lie]:
    """One random lie of each kind that a run allows. There are none if its pool is split in the end."""
    world = World.of(history)
    awake = [process for process in world.processes if process.exit is None and not process.is_paused(world.end)]
    if any(_final(world, one, other.member) is not Status.ALIVE for one in awake for other in awake):
        return []
    by_kind: dict[str, list[Lie]] = {}
    for observer in awake:
        for member in sorted(world.by_member.keys() - {observer.member}):
            peers = [peer for peer in awake if peer is not observer]
            for lie in _lies_about(world, observer, member, peers, rng):
                by_kind.setdefault(lie.kind, []).append(lie)
    return [rng.choice(lies) for lies in by_kind.values()]


def _lies_about(world: World, observer: Process, member: str, peers: list[Process], rng: Random) -> Iterator[Lie]:
    last = max(world.by_member[member], key=lambda process: process.ended)
    timeline = world.claims.timeline(observer.agent, member, Span(observer.began, inf))

    def shown(at: float, status: Status) -> Seen:
        """It has no counters, as in a polled program, so that `monotonic-incarnations` cannot catch it by luck."""
        return Seen(at, observer.agent, member, status, address=last.address)

    for truth, wrong in _wrong_statuses(world, observer, last, peers):
        if ends := [span.ended for span, seen in timeline if seen.status is wrong and span.seconds > 0]:
            yield Lie(f"{truth} stays {wrong}", observer.agent, member, ends[-1], [])
        since = rng.uniform(max(observer.began, world.ready_at), world.end - CALM + 40)
        yield Lie(f"{truth} becomes {wrong}", observer.agent, member, since, [shown(since, wrong)])
    final_span, final = timeline[-1]
    if last.exit is not None and final.status in GONE:
        since = max(final_span.began, last.ended) + 1
        flaps = [shown(since + step, final.status if step % 2 else Status.ALIVE) for step in range(2 * REVIVALS)]
        yield Lie("dead is revived", observer.agent, member, since, flaps)


def _wrong_statuses(world: World, observer: Process, last: Process, peers: list[Process]) -> list[tuple[str, Status]]:
    """What has become of the member whose last process this is, and each status that contradicts that."""
    if last.exit is None and not last.is_paused(world.end):
        return [("running", status) for status in Status if status is not Status.ALIVE]
    wrong = [("paused" if last.exit is None else "down", status) for status in (Status.ALIVE, Status.LEAVING)]

    def is_known(at: float, status: Status) -> bool:
        """Whether the observer ran at a removal, and a peer has shown it since."""
        witnesses = (peer for peer in peers if peer.began < at and _final(world, peer, last.member) is status)
        before = (world.claims.at(peer.agent, last.member, at - 0.001).status for peer in witnesses)
        return observer.began < at and any(each is not status for each in before)

    removals = [each for each in world.removals if each.member == last.member and each.at >= last.ended]
    if prunes := [each.at for each in removals if each.is_prune]:
        if any(is_known(at, Status.NONE) for at in prunes):
            wrong += [("pruned", Status.FAILED), ("pruned", Status.LEFT)]
    elif last.has_left and is_known(last.stopped_at, Status.LEFT):
        wrong.append(("left", Status.FAILED))
    elif any(is_known(each.at, Status.LEFT) for each in removals):
        wrong.append(("forced out", Status.FAILED))
    return wrong


def faulty_run(seed: int) -> tuple[Scenario, History, list[Lie]]:
    """A run with a long partition and a crash, perhaps on a noisy network, and lies that end before its heal."""
    rng = Random(seed)
    split = rng.choice(["partition 1,2 3-5", "partition 1 2-5", "partition 1,5 2,3 4", "cut 1>2-5"])
    noise = rng.choice([[], ["loss 1%"], ["loss 30%"], ["delay 1s"]])
    case = scenario_of(do(*noise, split, "kill 5"), do("heal", "start 5", after=FAULT_TIME), size=5, profile="lan")
    history = _passed_history(case, seed)
    world = World.of(history)
    began, ended = world.faults[-1][0]
    isolated, *_, other, dead = world.names
    lies = []
    for observer, member in ((other, isolated), (other, dead), (isolated, dead)):
        truth = world.claims.at(observer, member, ended - 1)
        alive = replace(truth, status=Status.ALIVE)
        flaps = [replace(truth if step % 2 else alive, at=began + 40 * step) for step in range(int(FAULT_TIME / 40))]
        ending = [replace(truth, at=ended - 1)]
        ending += [seen for seen in world.claims.changes(observer, member) if seen.at > ended - 1]
        lies += [
            Lie("unheard stays alive", observer, member, began, ending),
            Lie("unheard becomes alive", observer, member, began + 200, [replace(alive, at=began + 200), *ending]),
            Lie("unheard keeps returning", observer, member, began, [*flaps, *ending]),
        ]
    return case, history, lies


def with_lasting_silence(history: History, rng: Random) -> History:
    """A copy of a calm run in which one of the members that run in the end stops answering at a random time."""
    world = World.of(history)
    process = rng.choice([each for each in world.processes if each.exit is None and not each.is_paused(world.end)])
    since = rng.uniform(max(process.first_answer_at, world.ready_at) + 1, world.end - CALM + 40)

    def is_unread(record: Record) -> bool:
        return isinstance(record, Seen) and record.observer == process.agent and record.at >= since

    kept = [record for record in history.records if not is_unread(record)]
    return with_records(replace(history, records=kept), [Listing(since, process.agent, is_readable=False)])


def _final(world: World, observer: Process, member: str) -> Status:
    return world.claims.at(observer.agent, member, inf).status

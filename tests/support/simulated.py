"""Simulated pools and small scenarios."""

from typing import Any

from moot.gossip.config import LAN, SwimConfig
from moot.gossip.serf.events import MemberChange, MemberEvent
from moot.gossip.sim import VirtualPool
from moot.lab.language.goals import parse_goal
from moot.lab.language.scenario import AnyStep, Expect, Scenario, Step, Wait
from moot.lab.language.spec import build_spec
from moot.lab.language.syntax import parse_operation


def settled(n: int = 5, seed: int = 1, swim: SwimConfig = LAN) -> VirtualPool:
    """A pool in which all members know each other and nothing is left to gossip."""
    cluster = VirtualPool(n, seed=seed, swim=swim)
    cluster.boot_converged()
    cluster.run_for(10.0)
    return cluster


def joined(n: int, seed: int = 1, **options: Any) -> VirtualPool:
    """A pool whose members have just joined each other."""
    cluster = VirtualPool(n, seed=seed, **options)
    cluster.boot_cold()
    cluster.run_until(cluster.converged, 10.0)
    return cluster


def failures(cluster: VirtualPool) -> set[str]:
    """The members that any other one has listed as failed."""
    events = cluster.events_of(MemberEvent)
    return {event.member.name for _, _, event in events if event.change is MemberChange.FAILED}


def do(*operations: str, after: float = 1.0, lasts: float | None = None) -> Step:
    """A step that the next one follows at once, even if it `lasts`."""
    return Step(do=tuple(map(parse_operation, operations)), after=after, lasts=lasts, background=lasts is not None)


def wait(goal: str, *, after: float = 0.0, within: float = 60.0) -> Wait:
    return Wait(until=parse_goal(goal), after=after, within=within)


def scenario_of(*steps: AnyStep, settle: float = 0.0, expects: tuple[Expect, ...] = (), **cluster: Any) -> Scenario:
    """A scenario with four members, unless `cluster` has another size."""
    cluster.setdefault("size", 4)
    return Scenario(name="test", cluster=build_spec(**cluster), steps=steps, settle=settle, expects=expects)

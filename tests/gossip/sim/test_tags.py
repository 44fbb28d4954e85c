"""Tags, addresses and versions change amid faults. After the repair, all lists and events have the current ones.

To repeat a failure, add the history that Hypothesis prints as an `@example`. `make explore` tries many more examples.
"""

import itertools
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import TypeAlias, assert_never

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec import Struct

from moot.gossip.address import Address
from moot.gossip.errors import CommandError
from moot.gossip.faults.model import LinkFault
from moot.gossip.messages.member import VERSIONS, Member
from moot.gossip.serf.events import MemberChange, MemberEvent
from moot.gossip.serf.members import SerfMember
from moot.gossip.sim import VirtualPool
from moot.gossip.sim.cluster import SimEvent
from moot.gossip.swim import member_state
from moot.gossip.swim.member_state import Decision
from tests.support.engine_bugs import replaces

EXAMPLES = int(os.environ.get("MOOT_EXAMPLES", "40"))
STEPS_MAX = 12
WAITS = (0.0, 0.05, 0.5, 3.0, 12.0, 40.0)
"""Seconds between two steps: from no time for gossip to enough for the peers to forget a dead member."""
CONFLICTS_END_WITHIN = 15.0
RECOVER_WITHIN = 200.0
SETTLE = 35.0
"""For how many seconds the pool runs on after it has recovered. In that time, every member starts a push/pull."""
OTHER_VERSIONS = (
    bytes((2, 5, 2, 2, 5, 5)),
    bytes((1, 4, 2, 2, 5, 5)),
    bytes((1, 5, 3, 2, 5, 5)),
    bytes((1, 5, 2, 3, 5, 5)),
    bytes((1, 5, 2, 2, 6, 5)),
    bytes((1, 5, 2, 2, 5, 4)),
)
"""Each differs from `VERSIONS` in one of the six numbers, and all of them can share a pool."""

Tags: TypeAlias = Mapping[str, str]


class Details(Struct, frozen=True):
    """What a member advertises about itself."""

    address: Address
    tags: Tags
    versions: bytes


def details_of(member: SerfMember) -> Details:
    return Details(member.address, dict(member.tags), bytes(member.versions))


class ChangeTags(Struct, frozen=True):
    member: str


class Restart(Struct, frozen=True):
    """Kill the member if it is running, and start it again."""

    member: str
    via: str
    loses_snapshot: bool = False
    moves: bool = False
    keeps_tags: bool = False
    versions: bytes = VERSIONS


class Crash(Struct, frozen=True):
    member: str
    host_down: bool


class Leave(Struct, frozen=True):
    member: str


class Pause(Struct, frozen=True):
    """Pause the member, and resume the one that was paused before."""

    member: str


class ForceLeave(Struct, frozen=True):
    member: str
    by: str
    prune: bool


class Partition(Struct, frozen=True):
    side: frozenset[str]


class Loss(Struct, frozen=True):
    share: float


class Heal(Struct, frozen=True):
    """End the partition, the loss and the pause."""


Operation: TypeAlias = ChangeTags | Restart | Crash | Leave | Pause | ForceLeave | Partition | Loss | Heal


class Step(Struct, frozen=True):
    operation: Operation
    wait: float


class History(Struct, frozen=True):
    names: list[str]
    seed: int
    snapshots: bool
    steps: list[Step]


@st.composite
def histories(draw: st.DrawFn) -> History:
    names = [f"n{number}" for number in range(draw(st.integers(3, 6)))]
    members = st.sampled_from(names)
    changes = st.one_of(
        st.builds(ChangeTags, members),
        st.builds(
            Restart,
            members,
            via=members,
            loses_snapshot=st.booleans(),
            moves=st.booleans(),
            keeps_tags=st.booleans(),
            versions=st.sampled_from((VERSIONS, *OTHER_VERSIONS)),
        ),
    )
    faults = st.one_of(
        st.builds(Crash, members, host_down=st.booleans()),
        st.builds(Leave, members),
        st.builds(Pause, members),
        st.builds(ForceLeave, members, by=members, prune=st.booleans()),
        st.builds(Partition, st.frozensets(members, min_size=1, max_size=len(names) - 1)),
        st.builds(Loss, st.sampled_from((0.3, 0.7))),
        st.builds(Heal),
    )
    waits = st.sampled_from(WAITS)
    steps = st.builds(Step, changes, waits) | st.builds(Step, faults, waits)  # half of the steps are changes
    return History(
        names,
        seed=draw(st.integers(0, 999)),
        snapshots=draw(st.booleans()),
        steps=draw(st.lists(steps, min_size=3, max_size=STEPS_MAX)),
    )


class TaggedPool:
    """A simulated pool, which records each member's current details and events. Changed tags have a new value."""

    def __init__(self, history: History) -> None:
        self._pool = VirtualPool(seed=history.seed, snapshots=history.snapshots)
        self._tag_values = itertools.count()
        self._latest_events: dict[str, dict[str, MemberEvent]] = {}
        """For each observer, the latest event of its current process about each member."""
        self._pool.listeners.append(self._record_event)
        for name in history.names:
            self._pool.add(name)
            self._renew_tags(name)
            self._start(name, via=history.names[0])
        self._pool.run_until(self._is_up_to_date, RECOVER_WITHIN)

    def play(self, step: Step) -> None:
        self._apply(step.operation)
        self._pool.run_for(step.wait)

    def repair(self) -> None:
        """End all faults, start the members that are down, and give the pool time to recover."""
        pool = self._pool
        self._apply(Heal())
        first, *others = pool.names
        # This takes two rounds, because a member that has moved may still exit after a name conflict.
        for _ in range(2):
            for name in pool.names:
                if name not in pool.hosts:
                    self._renew_tags(name)
                    self._start(name, via=first)
            for name in others:
                pool.join(name, [first])  # members that have removed each other do not reconnect by themselves
            pool.run_for(CONFLICTS_END_WITHIN)
        with suppress(TimeoutError):  # `check` shows what is wrong
            pool.run_until(self._is_up_to_date, RECOVER_WITHIN, step=1)
        pool.run_for(SETTLE)

    def check(self) -> None:
        """Assert that every member runs, and that its list and its events show all members with their details."""
        pool = self._pool
        assert pool.hosts.keys() == set(pool.names), "a member has exited"
        for observer in pool.names:
            assert pool.view(observer) == dict.fromkeys(pool.names, "alive"), f"{observer} has not converged"
            assert self._listed(observer) == self._current(), f"{observer} lists stale details"
            assert self._reported(observer) == self._current(), f"{observer} has reported stale details"

    # operations

    def _apply(self, operation: Operation) -> None:
        """Carry out an operation. It has no effect if it needs a member that is down or paused."""
        pool = self._pool
        responsive = pool.hosts.keys() - pool.faults.paused
        match operation:
            case ChangeTags(member):
                if member in responsive:
                    pool.serf(member).set_tags(pool.now, self._renew_tags(member))
            case Restart(member, via, loses_snapshot, moves, keeps_tags, versions):
                self._crash(member)
                if loses_snapshot:
                    pool.disks.pop(member, None)
                if moves:
                    pool.assign_address(member)
                if not keeps_tags:
                    self._renew_tags(member)
                pool.settings[member] = replace(pool.settings[member], versions=versions)
                self._start(member, via)
            case Crash(member, host_down):
                self._crash(member, host_down=host_down)
            case Leave(member):
                if member in responsive:
                    with suppress(TimeoutError):  # the member may exit first, after a name conflict
                        pool.finish(member, pool.begin_leave(member))
                    self._crash(member)
            case Pause(member):
                self._resume()
                if member in pool.hosts:
                    pool.pause(member)
            case ForceLeave(member, by, prune):
                if by in responsive:
                    with suppress(CommandError):  # a member refuses this during its first join
                        pool.serf(by).force_leave(pool.now, member, prune)
            case Partition(side):
                pool.faults.partition(side)
            case Loss(share):
                pool.faults.links["loss"] = LinkFault(loss=share)
            case Heal():
                pool.faults.heal()
                self._resume()
            case _:
                assert_never(operation)

    def _renew_tags(self, name: str) -> Tags:
        """Put new tags into a member's settings, and return them."""
        tags = {"serial": str(next(self._tag_values))}
        self._pool.settings[name] = replace(self._pool.settings[name], tags=tags)
        return tags

    def _start(self, name: str, via: str) -> None:
        self._latest_events[name] = {}
        self._pool.start(name, [] if via == name else [via])

    def _crash(self, name: str, *, host_down: bool = False) -> None:
        if name in self._pool.hosts:
            self._pool.crash(name, host_down=host_down)
            self._pool.faults.paused.discard(name)

    def _resume(self) -> None:
        for name in sorted(self._pool.faults.paused):
            self._pool.resume(name)

    # observations

    def _record_event(self, _now: float, observer: str, event: SimEvent) -> None:
        if isinstance(event, MemberEvent):
            self._latest_events[observer][event.member.name] = event

    def _current(self) -> dict[str, Details]:
        pool = self._pool
        return {name: Details(pool.addresses[name], own.tags, own.versions) for name, own in pool.settings.items()}

    def _listed(self, observer: str) -> dict[str, Details]:
        return {member.name: details_of(member) for member in self._pool.serf(observer).members()}

    def _reported(self, observer: str) -> dict[str, Details]:
        """The details of the members that are present, according to the observer's latest events."""
        return {
            name: details_of(event.member)
            for name, event in self._latest_events[observer].items()
            if event.change in (MemberChange.JOIN, MemberChange.UPDATE)
        }

    def _is_up_to_date(self) -> bool:
        current = self._current()
        return all(self._listed(observer) == current for observer in self._pool.hosts) and self._pool.converged()


def play_and_check(history: History) -> None:
    pool = TaggedPool(history)
    for step in history.steps:
        pool.play(step)
    pool.repair()
    pool.check()


QUICK_RESTART = History(["n0", "n1", "n2"], seed=0, snapshots=False, steps=[Step(Restart("n2", via="n0"), wait=0.0)])
"""The peers notice no failure, and the new process has the same incarnation as the old one. Only its tags differ."""


@pytest.mark.slow
@settings(max_examples=EXAMPLES)
@given(histories())
@example(QUICK_RESTART)
def test_all_members_have_the_current_details_after_the_repair(history: History) -> None:
    play_and_check(history)


@pytest.mark.parametrize("versions", OTHER_VERSIONS, ids=bytes.hex)
def test_a_quick_restart_that_changes_only_one_version_reaches_all_members(versions: bytes) -> None:
    upgrade = Step(Restart("n2", via="n0", keeps_tags=True, versions=versions), wait=0.0)
    play_and_check(History(["n0", "n1", "n2"], seed=0, snapshots=False, steps=[upgrade]))


@replaces(member_state, "decide_alive")
def stale_tags_not_refuted(
    decide: Callable[..., Decision], known: Member | None, received: Member, me: str, reclaimable: bool
) -> Decision:
    if known is not None and known.name == me and received.incarnation == known.incarnation:
        return Decision.STALE
    return decide(known, received, me, reclaimable)


def test_the_check_notices_a_member_that_does_not_refute_its_stale_tags(monkeypatch: pytest.MonkeyPatch) -> None:
    stale_tags_not_refuted(monkeypatch)
    with pytest.raises(AssertionError, match="n0 lists stale details"):
        play_and_check(QUICK_RESTART)

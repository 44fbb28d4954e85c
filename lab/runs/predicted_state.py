"""Predicts the state of a cluster's processes and links, so that a plan has only operations that make sense."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from moot.lab.interpreter.backend import ProcessState
from moot.lab.interpreter.preconditions import narrowed
from moot.lab.language import operations as op
from moot.lab.language.errors import Refused
from moot.lab.language.faults import ActiveFaults, apply, changes_of, place_of
from moot.lab.language.operations import Operation
from moot.lab.language.selectors import CLONE, LEADER
from moot.lab.world.connectivity import Connectivity
from moot.lab.world.prior_events import PriorEvent

ISOLATE_LEADER: Final = op.Partition(((LEADER,),))
"""The only unresolved operation that `PredictedState` accepts. It cannot tell which member is then cut off."""


class PredictedState:
    """The state after some resolved operations, if each succeeds. At first, all `members` are running."""

    def __init__(self, members: Sequence[str]) -> None:
        self.members = members
        self._states = dict.fromkeys(members, ProcessState.RUNNING)
        self._faults: ActiveFaults = ()
        self._clone = ""
        self._absences: dict[str, PriorEvent] = {}

    def absence(self, member: str) -> PriorEvent | None:
        """Why a member is down or paused, or None if it is running. Every prune counts as `PRUNE`."""
        if self._states[member] is ProcessState.PAUSED:
            return PriorEvent.PAUSE
        return self._absences[member] if self._states[member] is ProcessState.ENDED else None

    def in_state(self, state: ProcessState) -> list[str]:
        return [name for name in self.members if self._states[name] is state]

    def allows(self, operation: Operation) -> bool:
        """Whether an operation can run, would change something, and leaves the pool a way to recover."""
        running = set(self.in_state(ProcessState.RUNNING))
        paused = set(self.in_state(ProcessState.PAUSED))
        if operation != ISOLATE_LEADER and not self._states.keys() >= set(op.names_in(operation)):
            return False
        match operation:
            case op.Kill(members) if members == (self._clone,):
                return self._states[self._clone] is ProcessState.RUNNING
            case op.Kill(members):
                return set(members) <= running | paused and self._spares_one(members)
            case op.Pause(members) | op.Leave(members) | op.Restart(members, fresh=False):
                return set(members) <= running and self._spares_one(members)
            case op.Tag(members):
                return set(members) <= running
            case op.Resume(members):
                return set(members) <= paused
            case op.Start(members, fresh=False):
                return set(members).isdisjoint(running | paused)
            case op.Clone(members):
                return not self._clone and len(members) == 1 and members[0] in running
            case op.StartOperation(members):  # without its address or its files, a member depends on a peer
                return all(name not in paused and self._reaches_peer(name) for name in members)
            case op.Join(members, targets):
                return {*members, *targets} <= running and set(members).isdisjoint(targets)
            case op.ForceLeave(member) | op.Prune(member):
                return set(operation.by) <= running.difference(member)
            case op.Heal():
                return apply(self._faults, operation) != self._faults
            case op.Clear():
                return bool(self._faults or paused)
            case op.Partition(sides) if len(sides) == 1 and len(sides[0]) == len(self.members):
                return False
            case _ if changes := changes_of(operation):
                return set(map(place_of, changes)).isdisjoint(map(place_of, self._faults))
            case _:
                return isinstance(operation, op.Fault) and apply(self._faults, operation) != self._faults

    def _spares_one(self, members: Sequence[str]) -> bool:
        return len(self.members) == 1 or not set(members).issuperset(self.in_state(ProcessState.RUNNING))

    def _reaches_peer(self, name: str) -> bool:
        cut_off = Connectivity(self._faults, self.members, {}, any_block=True).cuts(name).either_way
        return any(peer != name and peer not in cut_off for peer in self.in_state(ProcessState.RUNNING))

    def apply(self, operation: Operation) -> None:
        """Note an operation that `allows` has accepted."""
        match operation:
            case op.Kill(members) | op.Leave(members):
                self._states |= dict.fromkeys(members, ProcessState.ENDED)
                self._absences |= dict.fromkeys(
                    members, PriorEvent.CRASH if isinstance(operation, op.Kill) else PriorEvent.LEAVE
                )
            case op.ForceLeave(members):
                self._absences |= {
                    name: PriorEvent.FORCE_LEAVE
                    for name in members
                    if self._absences.get(name) is not PriorEvent.PRUNE
                }
            case op.Prune(members):
                self._absences |= dict.fromkeys(members, PriorEvent.PRUNE)
            case op.Pause(members):
                self._states |= dict.fromkeys(members, ProcessState.PAUSED)
            case op.Clone(members):
                self._clone = f"{members[0]}{CLONE}2"
                self._states[self._clone] = ProcessState.RUNNING
            case op.Resume(members) | op.StartOperation(members):
                self._states |= dict.fromkeys(members, ProcessState.RUNNING)
            case op.Clear():
                self._faults = ()
                self._states |= dict.fromkeys(self.in_state(ProcessState.PAUSED), ProcessState.RUNNING)
            case _ if isinstance(operation, op.Fault | op.Heal):
                self._faults = apply(self._faults, operation)

    def apply_where_possible(self, operation: Operation) -> None:
        """Like `apply`, but only for the members that are in the right state, as with `resume all`."""
        with suppress(Refused):
            self.apply(
                narrowed(operation, lambda name: self._states.get(name, ProcessState.RUNNING), lambda _: False)
            )

    def heals(self) -> list[Operation]:
        """The operations that would each undo one fault."""
        return [undo for fault in self._faults if (undo := op.inverse(fault)) is not None]

    def ending(self) -> list[Operation]:
        """The operations after which the members should agree. Those that are down or paused stay so."""
        kills = [op.Kill((self._clone,))] if self._clone else []
        candidates: list[Operation] = [*kills, op.Heal()]
        return [operation for operation in candidates if self.allows(operation)]

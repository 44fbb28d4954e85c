"""Changes that will be undone, and how to undo one of them without affecting any other.

Each lasting change has a *place*, such as the loss on some links, or the pause of one member. A later change takes
the place of an earlier one, which returns when the later one ends. So the changes at one place form a stack. If a
change ends while it is covered, it drops out of the stack. An operation that will not be undone empties the stack.
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from functools import reduce

from moot.lab.language import operations as op
from moot.lab.language.faults import Change, apply, changes_of, place_of
from moot.lab.language.operations import Operation


@dataclass(eq=False)
class Injection:
    """The changes that one operation has made, and those that they cover, by place."""

    changes: dict[Hashable, Change]
    covered: dict[Hashable, Change]
    allow_failure: bool
    awaits_undo: bool
    """Whether the session waits for the requests of the undo, such as the join of a member that it starts."""

    def awaits_resume(self, current: Sequence[Change]) -> bool:
        """Whether the undo would start a member that cannot finish its leave, because it is paused."""
        down = [change for change in self.changes.values() if isinstance(change, op.Kill) and change in current]
        return any(op.Pause(change.members) in current for change in down)


class Injections:
    """The injections that have not been undone yet. All operations must be resolved."""

    def __init__(self) -> None:
        self._open: list[Injection] = []

    def add(
        self, operation: Operation, before: Sequence[Change], *, allow_failure: bool, awaits_undo: bool
    ) -> Injection:
        """Note an operation that will be undone. `before` are the cluster's changes before it ran."""
        changes = _by_place(changes_of(operation))
        # A member that was killed while it was leaving had not gone yet, so a kill covers nothing.
        covered = [change for change in before if place_of(change) in changes and not isinstance(change, op.Kill)]
        self._open.append(Injection(changes, _by_place(covered), allow_failure, awaits_undo))
        return self._open[-1]

    def keep(self, operation: Operation) -> None:
        """Note an operation that will not be undone, not even along with an earlier one."""
        for place in map(place_of, changes_of(operation)):
            for injection in self._open:
                injection.changes.pop(place, None)

    def remove(self, injection: Injection, current: Sequence[Change]) -> list[Operation]:
        """Return the operations that undo an injection. `current` are the cluster's changes."""
        position = self._open.index(injection)
        del self._open[position]
        active = _by_place(current)
        ending = []
        for place, change in injection.changes.items():
            above = next((later for later in self._open[position:] if place in later.changes), None)
            if above is None:
                if active.get(place) == change and injection.covered.get(place) != change:
                    ending.append(change)
            elif above.covered.get(place) == change:
                del above.covered[place]
                if place in injection.covered:
                    above.covered[place] = injection.covered[place]
        steps: list[Operation] = [*_end_faults(ending, injection, current)]
        if paused := tuple(change.members[0] for change in ending if isinstance(change, op.Pause)):
            steps.append(op.Resume(paused))
        if down := tuple(change.members[0] for change in ending if isinstance(change, op.Kill)):
            steps.append(op.Start(down))
        return steps


def _end_faults(
    ending: Sequence[Change], injection: Injection, current: Sequence[Change]
) -> list[op.Fault | op.Heal]:
    steps: list[op.Fault | op.Heal] = []
    for fault in ending:
        if isinstance(fault, op.Fault):
            step = injection.covered.get(place_of(fault)) or op.inverse(fault)
            assert isinstance(step, op.Fault | op.Heal)
            steps.append(step)
    # `heal cut` also ends a total loss on the same links, which must return
    active = tuple(change for change in current if isinstance(change, op.Fault))
    remaining = reduce(apply, steps, active)
    return steps + [fault for fault in active if fault not in ending and fault not in remaining]


def _by_place(changes: Sequence[Change]) -> dict[Hashable, Change]:
    return {place_of(change): change for change in changes}

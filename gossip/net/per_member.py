"""Values that are derived from each member of a node, such as the rows of an API's member list."""

from collections.abc import Callable
from typing import Final

import trio

from moot.gossip.net.node import Node
from moot.gossip.serf.members import SerfMember

BATCH_SIZE: Final = 256
"""How many values `prepare` derives before it lets other tasks run. That takes a few milliseconds."""
PASSES_MAX: Final = 4
"""How often `prepare` starts over, because more members have changed in the meantime."""


class PerMember[T]:
    """Applies `derive` to each member, and keeps the value until that member changes.

    In a pool of thousands, deriving all values at once would delay the acks that keep the node from being suspected.
    To avoid that, await `prepare` before calling `values`.
    """

    def __init__(self, node: Node, derive: Callable[[SerfMember], T]) -> None:
        self._node = node
        self._derive = derive
        self._known: dict[str, tuple[SerfMember, T]] = {}
        self._values: list[T] = []
        self._version: int | None = None
        self._lock = trio.Lock()

    async def prepare(self) -> None:
        """Bring the values up to date, and let other tasks run in between."""
        if self._is_current():
            return
        async with self._lock:  # concurrent callers would add up their batches
            for _ in range(PASSES_MAX):
                if self._is_current():
                    return
                version = self._node.members_version
                members = self._node.members()
                missing = [member for member in members if not self._is_known(member)]
                for start in range(0, len(missing), BATCH_SIZE):
                    self._add(missing[start : start + BATCH_SIZE])
                    await trio.lowlevel.cancel_shielded_checkpoint()  # other callers wait for this pass
                self._set(members, version)

    def values(self) -> list[T]:
        """The current values, in the order of the members' names. It is the same list until a member changes."""
        if not self._is_current():
            self._set(self._node.members(), self._node.members_version)
        return self._values

    def _is_current(self) -> bool:
        return self._version == self._node.members_version

    def _set(self, members: list[SerfMember], version: int) -> None:
        self._add([member for member in members if not self._is_known(member)])
        self._known = {member.name: self._known[member.name] for member in members}
        self._values = [value for _, value in self._known.values()]
        self._version = version

    def _is_known(self, member: SerfMember) -> bool:
        entry = self._known.get(member.name)
        return entry is not None and entry[0] is member

    def _add(self, members: list[SerfMember]) -> None:
        self._known.update((member.name, (member, self._derive(member))) for member in members)

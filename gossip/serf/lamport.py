"""Lamport clocks, which order messages without synchronised time, and a buffer that detects duplicate messages."""

from collections.abc import Container, Hashable, Iterator
from dataclasses import dataclass, field

LTIME_MAX = 2**64 - 1
JUMP_MAX = 2**24
"""The most that one message can advance a clock once it is past 2**63, so that forged times cannot exhaust it."""


class LamportClock:
    """A counter that is ahead of all times it has witnessed. Starts at 1, as in Serf."""

    def __init__(self) -> None:
        self.time = 1

    def is_plausible(self, ltime: int) -> bool:
        """Whether a pool could have reached this time without forged messages."""
        return 0 <= ltime <= min(max(2**63, self.time) + JUMP_MAX, LTIME_MAX)

    def increment(self) -> None:
        """Advance by one. Saturates at the uint64 maximum instead of wrapping."""
        self.time = min(self.time + 1, LTIME_MAX)

    def catch_up(self, ltime: int) -> None:
        """Advance to the clock of the pool being joined, even if `is_plausible` rejects its time."""
        self.time = max(self.time, min(ltime, LTIME_MAX))

    def witness(self, ltime: int) -> bool:
        """Advance beyond a received time. Returns False, and does nothing, if the time is implausible."""
        if not self.is_plausible(ltime):
            return False
        self.catch_up(ltime + 1)
        return True


@dataclass(slots=True)
class Slot[K: Hashable]:
    """All keys with one Lamport time, in order of arrival. `cost` is their approximate size in bytes."""

    ltime: int
    keys: dict[K, None] = field(default_factory=dict)
    cost: int = 0


class RecentMessages[K: Hashable]:
    """Detects duplicate messages by remembering their keys for the last `size` ticks of a Lamport clock.

    Deviation: Serf limits the number of slots but not their size, so a flood of messages with the same Lamport time
    can exhaust memory and bloat every push/pull. Here `budget` limits the whole buffer in bytes. When it is exceeded,
    the oldest slots are dropped and their Lamport times rejected, because missing a late message is better than
    delivering one twice. A slot accepts at most `slot_keys_max` keys and `slot_budget` bytes, because peers may
    reject a push/pull with larger slots.
    """

    def __init__(self, size: int, budget: int, slot_keys_max: int, slot_budget: int) -> None:
        self.clock = LamportClock()
        self.minimum = 0
        """Messages with a Lamport time below this value are rejected."""
        self._size = size
        self._budget = budget
        self._slot_keys_max = slot_keys_max
        self._slot_budget = min(slot_budget, budget)
        self._cost = 0
        self._slots: dict[int, Slot[K]] = {}
        """The slots by Lamport time modulo `size`. They are created on demand to save memory."""

    def __iter__(self) -> Iterator[Slot[K]]:
        """The slots in use, in no particular order."""
        return iter(self._slots.values())

    def ignore_before(self, ltime: int) -> None:
        """Reject messages with a lower Lamport time from now on."""
        if self.clock.is_plausible(ltime):
            self.minimum = max(self.minimum, ltime)

    def add(self, ltime: int, key: K, cost: int) -> bool:
        """Witness the time and add the key. Returns False if the message is too old, too large or a duplicate."""
        if not self.clock.witness(ltime) or ltime < self.minimum or ltime < self.clock.time - self._size:
            return False
        index = ltime % self._size
        slot = self._slots.get(index)
        if slot is None or slot.ltime != ltime:
            if cost > self._slot_budget:
                return False
            self._drop(index)
            slot = self._slots[index] = Slot(ltime)
        elif key in slot.keys or len(slot.keys) >= self._slot_keys_max or slot.cost + cost > self._slot_budget:
            return False
        slot.keys[key] = None
        slot.cost += cost
        self._cost += cost
        while self._cost > self._budget:
            oldest = min(slot.ltime for slot in self)
            self._drop(oldest % self._size)
            self.minimum = max(self.minimum, oldest + 1)
        return ltime >= self.minimum

    def keys_at(self, ltime: int) -> Container[K]:
        slot = self._slots.get(ltime % self._size)
        return slot.keys if slot is not None and slot.ltime == ltime else ()

    def check_invariants(self) -> None:
        """Raise AssertionError if the total cost is wrong, or a slot or the buffer is over its limit."""
        assert self._cost == sum(slot.cost for slot in self), "the total cost is wrong"
        assert self._cost <= self._budget, "the buffer is over its budget"
        for index, slot in self._slots.items():
            assert slot.ltime % self._size == index, "a slot is in the wrong place"
            assert len(slot.keys) <= self._slot_keys_max, "a slot has too many keys"
            assert slot.cost <= self._slot_budget, "a slot is over its budget"

    def _drop(self, index: int) -> None:
        slot = self._slots.pop(index, None)
        if slot is not None:
            self._cost -= slot.cost

"""The active network and member faults, and their effect on each message.

The simulated network and the sockets of real agents call `Conditions.packet` and `Conditions.stream` to find out
whether and when a message arrives. `operations` contains the commands that change conditions. The supervisor of a
cluster sends them to its agents as JSON.
"""

from collections.abc import Iterable
from copy import copy
from random import Random
from typing import Annotated, NamedTuple, TypeAlias

from msgspec import Meta, Struct

from moot.gossip.errors import ConfigError
from moot.gossip.faults.amounts import Seconds
from moot.gossip.faults.latency import Model
from moot.gossip.faults.selectors import natural
from moot.gossip.record import Transport

Share: TypeAlias = Annotated[float, Meta(ge=0.0, le=1.0)]
RESEND_FIRST = 0.2
"""Seconds until TCP sends a lost segment again; doubles each time."""
RESENDS_MAX = 6
"""A stream fails after this many losses in a row. That takes 12.6 s, longer than any stream timeout in a LAN."""
RETRY_FIRST, RETRY_MAX = 0.2, 1.0
"""Seconds before a blocked stream is retried. The delay doubles until the caller times out."""
BACKLOG_MAX = 1.0
"""Seconds that a packet may wait for a bandwidth-limited link before it is dropped."""
LINKS_MAX = 4096
"""Maximum number of links whose queues are stored; idle ones are removed first."""


class Arrival(NamedTuple):
    """How one copy of a message arrives. `delay` is the additional time in seconds.

    `spoiled` means that bits of the packet changed, or that the stream was reset.
    """

    delay: float
    spoiled: bool = False


class Fault(Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A fault of the links from any of `source` to any of `to`, and back with `both_ways`. None means all members.

    `loss` (1 is a cut), `duplicate`, `corrupt` and `reorder` are fractions of the packets. A reordered packet is
    delayed by `reorder_delay`, so that later ones overtake it. Streams resend lost data, which takes time. `corrupt`
    resets them; `duplicate` and `reorder` do not affect them. `delay` and up to `jitter` are added each way.
    `bandwidth` applies to each link separately, in bytes per second. `transport` None means both.
    """

    source: frozenset[str] | None = None
    to: frozenset[str] | None = None
    both_ways: bool = False
    transport: Transport | None = None
    loss: Share = 0.0
    duplicate: Share = 0.0
    delay: Seconds = 0.0
    jitter: Seconds = 0.0
    corrupt: Share = 0.0
    reorder: Share = 0.0
    reorder_delay: Seconds = 0.0
    bandwidth: Annotated[float, Meta(gt=0.0)] | None = None

    def affects(self, source: str, to: str, transport: Transport) -> bool:
        """Whether the fault applies to messages from `source` to `to` over this transport."""
        if self.transport is not None and self.transport != transport:
            return False
        return self._on_way(source, to) or (self.both_ways and self._on_way(to, source))

    def _on_way(self, source: str, to: str) -> bool:
        return (self.source is None or source in self.source) and (self.to is None or to in self.to)


class Clock(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A faulty clock: it jumped by `offset` seconds, and runs 1 + `drift` times as fast as a correct one."""

    offset: float = 0.0
    drift: float = 0.0

    def __post_init__(self) -> None:
        if not -1.0 < self.drift <= 10.0:
            raise ConfigError(f"a clock's drift must be above -100% and at most 1000%, got {self.drift:.0%}")


TRUE_CLOCK = Clock()


class SkewedClock:
    """The time on a member's clock, whose `Clock` may change.

    It never goes back: after a negative jump it stops until the time is reached again. With `TRUE_CLOCK` it runs at
    the correct speed again, but keeps its offset. Timers use this clock.
    """

    def __init__(self) -> None:
        self._clock = TRUE_CLOCK
        self._anchor = 0.0
        self._reading = 0.0
        """The time on the clock at the true time `_anchor`."""
        self._last = 0.0

    def read(self, now: float, clock: Clock) -> float:
        """The clock's reading at the true time `now`. Readings never decrease."""
        if clock != self._clock:
            step = 0.0 if clock == TRUE_CLOCK else clock.offset - self._clock.offset
            self._reading, self._clock, self._anchor = self._at(now) + step, clock, now
        self._last = max(self._last, self._at(now))
        return self._last

    def until(self, now: float, clock: Clock, due: float) -> float:
        """The true seconds from `now` until the clock reaches `due`."""
        self.read(now, clock)
        return max(0.0, (due - self._at(now)) / (1.0 + clock.drift))

    def _at(self, now: float) -> float:
        return self._reading + (now - self._anchor) * (1.0 + self._clock.drift)


class Conditions(Struct, omit_defaults=True, forbid_unknown_fields=True, dict=True):
    """The faults of the network by label, at most one partition, and the faults of members.

    A paused member is a stopped process: it processes all messages and timers when it is resumed. A slow member
    processes each message after a delay. A member with a full disk cannot write its snapshot. `latency` is not
    a fault, so `heal` and `clear` keep it. Only real sockets use it, because the simulator has its own.
    """

    faults: dict[str, Fault] = {}
    sides: dict[str, int] = {}
    """Each member's group in a partition, numbered from 1. Unlisted members form one more group."""
    paused: set[str] = set()
    slow: dict[str, Seconds] = {}
    clocks: dict[str, Clock] = {}
    """Clock faults, by member."""
    disk_full: set[str] = set()
    latency: Model | None = None

    def __post_init__(self) -> None:
        self._free_at: dict[tuple[str, str, str], float] = {}
        """When each link with limited bandwidth (label, source, to) will have drained its queue."""

    def partition(self, *groups: Iterable[str]) -> None:
        """Block all messages between groups. Replaces any previous partition; pass no groups to heal it."""
        self.sides = {name: number for number, group in enumerate(groups, 1) for name in group}

    @property
    def groups(self) -> list[list[str]]:
        groups: dict[int, list[str]] = {}
        for name, number in self.sides.items():
            groups.setdefault(number, []).append(name)
        return [sorted(groups[number], key=natural) for number in sorted(groups)]

    def heal(self) -> None:
        """End the partition and all faults of the network, but not those of members."""
        self.faults.clear()
        self.sides.clear()
        self._free_at.clear()

    def clear(self) -> None:
        """End all faults."""
        self.heal()
        for faulty in (self.paused, self.slow, self.clocks, self.disk_full):
            faulty.clear()

    def become(self, other: "Conditions") -> None:
        """Copy all faults of another instance. The queues of links with limited bandwidth stay."""
        for name in self.__struct_fields__:
            setattr(self, name, copy(getattr(other, name)))

    @property
    def needs_sizes(self) -> bool:
        """Whether `packet` and `stream` need the size of a message."""
        return bool(self.faults) and any(fault.bandwidth is not None for fault in self.faults.values())

    def is_cut(self, source: str, to: str, transport: Transport) -> bool:
        """Whether the faults block all such messages."""
        return self._is_divided(source, to) or any(
            fault.loss == 1.0 and fault.affects(source, to, transport) for fault in self.faults.values()
        )

    def packet(self, source: str, to: str, rng: Random, *, size: int = 0, now: float = 0.0) -> tuple[Arrival, ...]:
        """The copies of a packet of `size` bytes that arrive: none when it is lost."""
        latency = self.latency
        if not self.faults and not self.sides and latency is None:
            return _UNDISTURBED
        if self._is_divided(source, to):
            return ()
        delay = 0.0 if latency is None else latency.draw(rng, source, to)
        copies = 1
        spoils = []
        for label, fault in self.faults.items():
            if fault.affects(source, to, "packet"):
                if fault.loss and rng.random() < fault.loss:
                    return ()
                if fault.duplicate and rng.random() < fault.duplicate:
                    copies += 1
                delay += fault.delay + fault.jitter * rng.random()
                if fault.reorder and rng.random() < fault.reorder:
                    delay += fault.reorder_delay
                if fault.bandwidth is not None:
                    wait = self._queue((label, source, to), fault.bandwidth, size, now, BACKLOG_MAX)
                    if wait is None:
                        return ()
                    delay += wait
                if fault.corrupt:
                    spoils.append(fault.corrupt)
        return tuple([Arrival(delay, any(rng.random() < share for share in spoils)) for _ in range(copies)])

    def stream(self, source: str, to: str, rng: Random, *, size: int = 0, now: float = 0.0) -> Arrival | None:
        """How `size` bytes sent on a stream arrive, including retransmissions; None if they never do."""
        latency = self.latency
        if not self.faults and not self.sides and latency is None:
            return _UNDISTURBED[0]
        if self._is_divided(source, to):
            return None
        delay = 0.0 if latency is None else latency.draw(rng, source, to)
        reset = False
        for label, fault in self.faults.items():
            if fault.affects(source, to, "stream"):
                resend = RESEND_FIRST
                for _ in range(RESENDS_MAX):
                    if rng.random() >= fault.loss:
                        break
                    delay += resend
                    resend *= 2
                else:
                    return None
                delay += fault.delay + fault.jitter * rng.random()
                if fault.bandwidth is not None:
                    wait = self._queue((label, source, to), fault.bandwidth, size, now, float("inf"))
                    delay += wait or 0.0
                if fault.corrupt and rng.random() < fault.corrupt:
                    reset = True
        return Arrival(delay, reset)

    def _is_divided(self, source: str, to: str) -> bool:
        return bool(self.sides) and self.sides.get(source, 0) != self.sides.get(to, 0)

    def _queue(
        self, link: tuple[str, str, str], rate: float, size: int, now: float, backlog_max: float
    ) -> float | None:
        """Queue bytes on a link. Returns the seconds until they are sent, or None if the queue is full."""
        free_at = max(now, self._free_at.get(link, 0.0))
        if free_at - now > backlog_max:
            return None
        if len(self._free_at) >= LINKS_MAX:
            self._free_at = {other: at for other, at in self._free_at.items() if at > now}
        self._free_at[link] = free_at + size / rate
        return free_at + size / rate - now


_UNDISTURBED = (Arrival(0.0),)

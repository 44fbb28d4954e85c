"""The active network and member faults, and their effect on each message.

The simulated network and the sockets of real agents call `Faults.packet` and `Faults.stream` to find out
whether and when a message arrives.
"""

import enum
from collections.abc import Collection, Iterable
from random import Random
from typing import Annotated, TypeAlias

from msgspec import Meta, Struct

from moot.common.errors import ConfigError
from moot.common.text import natural
from moot.gossip.address import Address, Transport

Share: TypeAlias = Annotated[float, Meta(ge=0.0, le=1.0)]
RESEND_FIRST = 0.2
"""Seconds until TCP retransmits a lost segment. The delay doubles with each attempt."""
RESENDS_MAX = 6
"""A stream fails after this many losses in a row. The retries take 12.6 s, longer than any LAN stream timeout."""
RETRY_FIRST, RETRY_MAX = 0.2, 1.0
"""The initial and the maximum delay in seconds before a blocked stream is retried."""
GOSSIP_PORT = "gossip"
"""The name of the port that carries a program's membership protocol."""
FORGED_NAMES = tuple(f"ghost-{number}" for number in range(5))
"""The members that a flood invents."""


def datagram_size(payload: int, to: Address) -> int:
    """The size in bytes of a UDP packet with its IP and UDP headers, given the size of its payload."""
    ip_header = 40 if ":" in to.plain.host else 20
    return ip_header + 8 + payload


class MessageKind(enum.StrEnum):
    """The gossip messages that a fault can remove. The intents are Serf's, and the others are memberlist's."""

    ALIVE = "alive"
    SUSPECT = "suspect"
    DEAD = "dead"
    JOIN_INTENT = "join-intent"
    LEAVE_INTENT = "leave-intent"

    @property
    def is_intent(self) -> bool:
        return self in (MessageKind.JOIN_INTENT, MessageKind.LEAVE_INTENT)


class LinkFault(Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A fault on the links from the members in `source` to those in `to`. In both fields, None means all members.

    `loss`, `duplicate` and `reorder` are probabilities per packet; a loss of 1 cuts the link. A reordered packet is
    delayed by `reorder_delay`, so that later ones overtake it. Streams are never duplicated or reordered; lost data
    is retransmitted after a delay. Every message is delayed by `delay` plus a random time of up to `jitter`. If
    `transport` is None, the fault affects both packets and streams.

    If `rejects` is true, the sender of a lost message gets the error "port unreachable". Packets that are larger
    than `mtu` bytes, including their IP header, are dropped silently. `port` limits the fault to one port, by name.
    The messages of the kind `drops` are removed from each packet, before any other fault applies to the rest.
    """

    source: frozenset[str] | None = None
    to: frozenset[str] | None = None
    both_ways: bool = False
    transport: Transport | None = None
    port: str | None = None
    loss: Share = 0.0
    rejects: bool = False
    mtu: int | None = None
    drops: MessageKind | None = None
    duplicate: Share = 0.0
    delay: float = 0.0
    jitter: float = 0.0
    reorder: Share = 0.0
    reorder_delay: float = 0.0

    def affects(self, source: str, to: str, transport: Transport | None, ports: Collection[str] = ()) -> bool:
        """Whether the fault applies to a message. `transport` is None for ICMP, and `ports` names its ports."""
        if self.port is not None and self.port not in ports:
            return False
        if self.transport is not None and self.transport != transport:
            return False
        return self._matches_link(source, to) or (self.both_ways and self._matches_link(to, source))

    def _matches_link(self, source: str, to: str) -> bool:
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
    """A member's clock, which injected faults can shift, speed up or slow down.

    The clock never runs backwards. After a negative jump, it stands still for the length of the jump. When the fault
    is cleared, the clock runs at the correct speed again, but keeps its offset. Timers use this clock.
    """

    def __init__(self) -> None:
        self._clock = TRUE_CLOCK
        self._anchor = 0.0
        self._reading = 0.0
        """The reading of this clock when the true time was `_anchor`."""
        self._last = 0.0

    def read(self, now: float, clock: Clock) -> float:
        """The clock's reading at the true time `now`. Readings never decrease."""
        if clock != self._clock:
            step = 0.0 if clock == TRUE_CLOCK else clock.offset - self._clock.offset
            self._reading, self._clock, self._anchor = self._at(now) + step, clock, now
        self._last = max(self._last, self._at(now))
        return self._last

    def until(self, now: float, clock: Clock, due: float) -> float:
        """How long this clock takes to reach `due`, in seconds of true time from `now`."""
        self.read(now, clock)
        return max(0.0, (due - self._at(now)) / (1.0 + clock.drift))

    def _at(self, now: float) -> float:
        return self._reading + (now - self._anchor) * (1.0 + self._clock.drift)


class Faults(Struct, omit_defaults=True, forbid_unknown_fields=True):
    """All active faults: link faults, member faults, and at most one partition.

    A paused member handles no messages or timers until it is resumed, and then catches up. A slow member processes
    each message after a delay. A simulated member with a full disk cannot write its snapshot.
    """

    links: dict[str, LinkFault] = {}
    sides: dict[str, int] = {}
    """Each member's group in a partition, numbered from 1. Unlisted members form one more group."""
    paused: set[str] = set()
    slow: dict[str, float] = {}
    clocks: dict[str, Clock] = {}
    disk_full: set[str] = set()

    def partition(self, *groups: Iterable[str]) -> None:
        """Block all messages between groups. Replaces any previous partition; pass no groups to heal it."""
        self.sides = {name: number for number, group in enumerate(groups, 1) for name in group}

    @property
    def groups(self) -> list[list[str]]:
        groups: dict[int, list[str]] = {}
        for name, number in self.sides.items():
            groups.setdefault(number, []).append(name)
        return [sorted(groups[number], key=natural) for number in sorted(groups)]

    def update(self, faults: Faults) -> None:
        """Replace all faults, except pauses and full disks."""
        self.links = faults.links
        self.sides = faults.sides
        self.slow = faults.slow
        self.clocks = faults.clocks

    def heal(self) -> None:
        """Remove the partition and all link faults. Member faults stay active."""
        self.links.clear()
        self.sides.clear()

    def clear(self) -> None:
        self.heal()
        for faulty in (self.paused, self.slow, self.clocks, self.disk_full):
            faulty.clear()

    def is_cut(self, source: str, to: str, transport: Transport) -> bool:
        """Whether the faults block all gossip on this link and transport, by dropping or by rejecting it."""
        return self._is_partitioned(source, to) or any(
            fault.loss == 1.0 and fault.affects(source, to, transport, [GOSSIP_PORT]) for fault in self.links.values()
        )

    def is_rejected(self, source: str, to: str, transport: Transport, ports: Collection[str] = ()) -> bool:
        """Whether a firewall answers a message with "port unreachable". A partition keeps it from getting there."""
        return not self._is_partitioned(source, to) and any(
            fault.rejects and fault.affects(source, to, transport, ports) for fault in self.links.values()
        )

    def rejection(self, source: str, to: str, rng: Random) -> list[float]:
        """Like `packet`, for the error with which a firewall answers a rejected message from `source` to `to`.

        The error passes all firewalls on its way back, but other faults can drop, delay or duplicate it.
        """
        others = {text: fault for text, fault in self.links.items() if not fault.rejects}
        return Faults(others, self.sides).packet(to, source, rng, transport=None)

    @property
    def has_mtu(self) -> bool:
        """Whether the size of a packet can matter."""
        return any(fault.mtu is not None for fault in self.links.values())

    def dropped_kinds(self, source: str, to: str) -> set[MessageKind]:
        """The kinds of messages to remove from the packets on a link."""
        return {fault.drops for fault in self.links.values() if fault.drops and fault.affects(source, to, "packet")}

    def packet(
        self,
        source: str,
        to: str,
        rng: Random,
        *,
        size: int = 0,
        transport: Transport | None = "packet",
        ports: Collection[str] = (),
    ) -> list[float]:
        """The extra delay in seconds for each delivered copy of a packet, or an empty list if the packet is lost.

        `size` includes the IP header. A switch also passes TCP segments and ICMP messages; see `LinkFault.affects`.
        """
        if self._is_partitioned(source, to):
            return []
        delay = 0.0
        copies = 1
        for fault in self.links.values():
            if fault.affects(source, to, transport, ports):
                if fault.mtu is not None and size > fault.mtu:
                    return []
                if fault.loss and rng.random() < fault.loss:
                    return []
                if fault.duplicate and rng.random() < fault.duplicate:
                    copies += 1
                delay += fault.delay + fault.jitter * rng.random()
                if fault.reorder and rng.random() < fault.reorder:
                    delay += fault.reorder_delay
        return [delay] * copies

    def stream(self, source: str, to: str, rng: Random) -> float | None:
        """The added delay in seconds for data on a stream, including retransmissions, or None if it never arrives."""
        if self._is_partitioned(source, to):
            return None
        delay = 0.0
        for fault in self.links.values():
            if fault.affects(source, to, "stream"):
                for attempt in range(RESENDS_MAX):
                    if rng.random() >= fault.loss:
                        break
                    delay += RESEND_FIRST * 2**attempt
                else:
                    return None
                delay += fault.delay + fault.jitter * rng.random()
        return delay

    def _is_partitioned(self, source: str, to: str) -> bool:
        return self.sides.get(source) != self.sides.get(to)

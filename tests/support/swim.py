"""A driver for tests of Swim, and short ways to build members and messages."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from moot.gossip.address import MAPPED_IPV4, Address
from moot.gossip.config import LAN, SwimConfig
from moot.gossip.join_failure import FailureKind, JoinFailure
from moot.gossip.messages.member import VERSIONS, Member, SwimStatus
from moot.gossip.messages.swim import Alive, PacketMessage, Ping, StreamMessage
from moot.gossip.serf.core import Serf
from moot.gossip.swim.core import Swim
from moot.gossip.swim.delegate import Delegate
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import Ticket
from moot.gossip.swim.members import NameIndex
from moot.gossip.swim.state import Contacts

QUIET = replace(LAN, extra_push_pulls_max=0)
"""Without the extra push/pulls that follow when many members join."""
REFUSED = JoinFailure(FailureKind.CONNECTION_REFUSED, "refused")
PEER = Address(bytes((127, 9, 9, 9)), 7946)


def address(last: int, port: int = 7946) -> Address:
    """127.0.0.`last`."""
    return Address(bytes((127, 0, 0, last)), port)


def mapped(plain: Address) -> Address:
    """An IPv4 address in its 16-byte form, which Serf advertises if it is bound to 0.0.0.0."""
    return Address(MAPPED_IPV4 + plain.ip, plain.port)


def member(
    name: str,
    inc: int = 1,
    status: SwimStatus = SwimStatus.ALIVE,
    *,
    at: Address | None = None,
    meta: bytes = b"",
    versions: bytes = VERSIONS,
) -> Member:
    """A member whose address follows from its name, unless given."""
    return Member(name, at or address(1 + sum(name.encode()) % 250), inc, status, meta, versions)


def alive(
    name: str, inc: int = 1, *, at: Address | None = None, meta: bytes = b"", versions: bytes = VERSIONS
) -> Alive:
    """An alive message about `member(...)`."""
    return Alive(member(name, inc, at=at, meta=meta, versions=versions))


ME = member("me", at=address(1))


@dataclass
class Sent:
    """A packet that the core sent."""

    to: Address
    messages: tuple[PacketMessage, ...]
    crc: bool


@dataclass
class Opened:
    """A stream that the core opened."""

    to: Address
    first: StreamMessage
    ticket: Ticket
    timeout: float


@dataclass
class PendingTimer:
    """A timer that the core set."""

    at: float
    kind: Timer
    token: int


@dataclass
class BroadcastFinished:
    """The end of `SwimDriver.leave` or `set_meta`."""

    ticket: Ticket
    timed_out: bool


class Driver:
    """Feeds inputs to a core and records its effects. Time passes only in `run`."""

    core: Swim | Serf

    def __init__(self) -> None:
        self.now = 0.0
        self.packets: list[Sent] = []
        self.streams: list[Opened] = []
        self.timers: list[PendingTimer] = []
        self.events: list[object] = []
        self.log: list[object] = []
        """Packets, streams and events in their order."""
        self._replies: dict[Ticket, StreamMessage] = {}

    def send_packet(self, to: Address, messages: Sequence[PacketMessage], crc: bool, /) -> None:
        self.packets.append(Sent(to, tuple(messages), crc))
        self.log.append(self.packets[-1])

    def open_stream(self, to: Address, first: StreamMessage, ticket: Ticket, timeout: float, /) -> None:
        self.streams.append(Opened(to, first, ticket, timeout))
        self.log.append(self.streams[-1])

    def reply_stream(self, ticket: Ticket, message: StreamMessage, /) -> None:
        assert ticket not in self._replies, "answered twice"
        self._replies[ticket] = message

    def set_timer(self, after: float, kind: Timer, token: int, /) -> None:
        assert after >= 0
        self.timers.append(PendingTimer(self.now + after, kind, token))

    def notify(self, event: object, /) -> None:
        self.events.append(event)
        self.log.append(event)

    def take[E](self, kind: type[E]) -> list[E]:
        """Remove and return the events of one kind."""
        taken = [event for event in self.events if isinstance(event, kind)]
        self.events = [event for event in self.events if not isinstance(event, kind)]
        return taken

    def sent[E](self, kind: type[E]) -> list[tuple[Address, E]]:
        """The messages of one kind in all packets so far, with their destinations."""
        return [(packet.to, m) for packet in self.packets for m in packet.messages if isinstance(m, kind)]

    def opened(self, kind: type) -> list[Opened]:
        """The streams that began with a message of one kind."""
        return [stream for stream in self.streams if isinstance(stream.first, kind)]

    def receive(self, *messages: PacketMessage, source: Address = PEER) -> None:
        self.core.on_packet(self.now, source, messages)

    def alive(self, *names: str, inc: int = 1) -> None:
        self.receive(*(alive(name, inc) for name in names))

    def request(self, message: StreamMessage) -> StreamMessage | None:
        """Open a stream to the core and return its reply."""
        self.core.on_stream(self.now, PEER, Ticket(-1), message)
        return self._replies.pop(Ticket(-1), None)

    def reply(self, stream: Opened, message: StreamMessage) -> None:
        self.core.on_stream_end(self.now, stream.ticket, message)

    def fail(self, *streams: Opened) -> None:
        for stream in streams:
            self.core.on_stream_end(self.now, stream.ticket, REFUSED)

    def fire(self, timer: PendingTimer) -> None:
        """Fire one timer, and advance the clock if the timer is not due yet."""
        self.timers.remove(timer)
        self.now = max(self.now, timer.at)
        self.core.on_timer(self.now, timer.kind, timer.token)

    def run(self, seconds: float, *only: Timer) -> None:
        """Advance the clock and fire timers in order. With `only`, first drop the timers of other kinds."""
        until = self.now + seconds
        if only:
            self.timers = [timer for timer in self.timers if timer.kind in only]
        while due := [timer for timer in self.timers if timer.at <= until]:
            self.fire(min(due, key=lambda timer: timer.at))
        self.now = until
        self.core.check_invariants()


class SwimDriver(Driver):
    """A started Swim at 127.0.0.1 that knows the members `peers`. `settings` replace those of `config`."""

    def __init__(
        self,
        *peers: str,
        config: SwimConfig = QUIET,
        me: Member = ME,
        delegate: type[Delegate] = Delegate,
        name_index: NameIndex | None = None,
        **settings: Any,
    ) -> None:
        super().__init__()
        self.contacts = Contacts()
        self.core = self.swim = Swim(
            member=me,
            config=replace(config, **settings),
            effects=self,
            rng=Random(1),
            delegate=delegate(self),
            contacts=self.contacts,
            name_index=name_index or NameIndex(),
        )
        self.swim.start(0.0)
        self.alive(*peers)

    def member(self, name: str) -> Member | None:
        return self.swim.members.get(name)

    def status(self, name: str) -> SwimStatus | None:
        known = self.member(name)
        return None if known is None else known.status

    def next_probe(self) -> Ping:
        """Run until the next probe starts, and return its ping."""
        self.run(self.swim.prober.tick_due - self.now)
        return self.sent(Ping)[-1][1]

    def leave(self, timeout: float = 5.0) -> Ticket:
        ticket = self.swim.new_ticket()
        self.swim.leave(self.now, timeout, lambda _, timed_out: self.notify(BroadcastFinished(ticket, timed_out)))
        return ticket

    def set_meta(self, meta: bytes) -> Ticket:
        ticket = self.swim.new_ticket()
        self.swim.set_meta(
            self.now, meta, 5.0, lambda _, timed_out: self.notify(BroadcastFinished(ticket, timed_out))
        )
        return ticket

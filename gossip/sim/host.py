"""Simulated members, and the simulated disks that hold their snapshots."""

from collections.abc import Callable, Sequence
from itertools import count
from typing import NamedTuple, TypeAlias

from moot.gossip.address import Address
from moot.gossip.admission import Admission, Exchange, Request
from moot.gossip.build import CoreSettings
from moot.gossip.faults.model import TRUE_CLOCK, SkewedClock
from moot.gossip.messages.swim import ErrorReply, PacketMessage, StreamMessage, StreamResult
from moot.gossip.serf.core import Serf
from moot.gossip.serf.events import CommandDone, Event, KeysDone, QueryDone
from moot.gossip.serf.snapshot import Restored, SnapshotRecorder, replay
from moot.gossip.sim.network import Network, RequestStream
from moot.gossip.swim.core import Swim
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import JoinDone, MergeRefused, Ticket
from moot.gossip.swim.packets import split_packet
from moot.gossip.wire.keyring import Keyring

Done: TypeAlias = CommandDone | JoinDone | KeysDone | QueryDone
"""The events that end a command."""


class Disk:
    """A member's simulated snapshot file, which survives restarts."""

    def __init__(self) -> None:
        self.content = b""
        self.recorder = SnapshotRecorder()
        self._is_incomplete = False

    def read(self) -> Restored:
        """Read the snapshot when a member starts."""
        restored = replay([self.content], rejoin_after_leave=False)
        self.recorder = SnapshotRecorder(restored)
        self._is_incomplete = False
        return restored

    def overwrite(self, snapshot: Restored) -> None:
        """Replace the snapshot."""
        self.recorder = SnapshotRecorder(snapshot)
        self.content = self.recorder.content()

    def append(self, lines: bytes, *, is_full: bool) -> None:
        """Append lines from `recorder`. If earlier writes failed on a full disk, rewrite the whole snapshot."""
        if is_full:
            self._is_incomplete = self._is_incomplete or bool(lines)
        elif self._is_incomplete:
            self.content = self.recorder.content()
            self._is_incomplete = False
        else:
            self.content += lines


class _Outgoing(NamedTuple):
    """A stream that the core has opened with `ticket`. It can take several connections."""

    to: Address
    ticket: Ticket
    timeout: float
    exchange: Exchange


class Host:
    """The simulated process of a member. Implements `swim.effects.Effects` and `network.Endpoint`.

    `name` identifies the process in the simulation, and may differ from the member's name in the pool. `create_core`
    receives the host, as the core's effects.
    """

    def __init__(
        self,
        name: str,
        address: Address,
        network: Network,
        observe: Callable[[str, Event], None],
        *,
        settings: CoreSettings,
        keyring: Keyring | None,
        disk: Disk | None,
        create_core: Callable[[Host], Swim | Serf],
    ) -> None:
        self.name = name
        self.member = settings.name
        """The member's name in the pool."""
        self.address = address
        self.label = settings.effective_wire.label
        self.keyring = keyring
        self.disk = disk
        self.ends: dict[Ticket, Done] = {}
        """The results of finished commands, by ticket."""
        self.alive = True
        self.host_down = False
        """Whether the whole machine is down, so that traffic is dropped instead of refused."""
        self.unanswered: list[RequestStream] = []
        """Incoming streams that are awaiting a reply."""
        self._network = network
        self._queue = network.queue
        self._faults = network.faults
        self._observe = observe
        self._deferred: list[tuple[Callable[..., None], tuple[object, ...]]] = []
        """Calls deferred while the process is paused."""
        self._connections: dict[Ticket, _Outgoing] = {}
        """The outgoing connections that have no result yet."""
        self._connection_ids = count(1)
        self._on_done: dict[Ticket, Callable[[float, Done], None]] = {}
        self._reply: StreamMessage | None = None
        self._clock: SkewedClock | None = None
        """The member's own clock, or None until a clock fault is first injected."""
        self.core = create_core(self)
        self._pending_timers = self.swim.timers.pending
        self.packet_overhead = self.swim.config.packet_overhead
        """The number of bytes that the label and encryption add to a packet."""
        self._admission = Admission(self.swim, settings.pool, self.label, lambda other: other.ip == address.ip)

    @property
    def now(self) -> float:
        """The time on the member's clock."""
        if self._clock is None:
            if self.name not in self._faults.clocks:
                return self._queue.now
            self._clock = SkewedClock()
        return self._clock.read(self._queue.now, self._faults.clocks.get(self.name, TRUE_CLOCK))

    @property
    def swim(self) -> Swim:
        return self.core.swim if isinstance(self.core, Serf) else self.core

    @property
    def serf(self) -> Serf:
        assert isinstance(self.core, Serf), "the member runs only memberlist's protocol"
        return self.core

    def when_done(self, ticket: Ticket, call: Callable[[float, Done], None]) -> None:
        """Pass the time and the result of a command to `call`, which may call into the core."""
        if ticket in self.ends:
            self._queue.after(0.0, self.process, call, self.ends[ticket])
        else:
            self._on_done[ticket] = call

    def status_of(self, name: str) -> str | None:
        """The status of a member as this host sees it, or None if it is not listed."""
        if isinstance(self.core, Serf):
            member = self.core.member(name)
            return member.status.value if member else None
        record = self.core.members.get(name)
        return record.status.name.lower() if record else None

    # effects of the engine

    def send_packet(self, to: Address, messages: Sequence[PacketMessage], crc: bool, /) -> None:
        self._network.send_packet(self, to, messages, crc)

    def open_stream(self, to: Address, first: StreamMessage, ticket: Ticket, timeout: float, /) -> None:
        outgoing = _Outgoing(to, ticket, timeout, self._admission.exchange(to, first))
        step = outgoing.exchange.begin()
        if isinstance(step, Request):
            self._connect(outgoing, step)
        else:
            self._queue.after(0.0, self.process, self.core.on_stream_end, ticket, step)

    def _connect(self, outgoing: _Outgoing, request: Request) -> None:
        connection = Ticket(next(self._connection_ids))
        self._connections[connection] = outgoing
        self._network.open_stream(self, outgoing.to, request.message, request.label, connection, outgoing.timeout)

    def reply_stream(self, _ticket: Ticket, message: StreamMessage, /) -> None:
        self._reply = message

    def set_timer(self, after: float, kind: Timer, token: int, /) -> None:
        due = self.now + after
        if self._clock is None:
            self._queue.at(due, self.on_timer, kind, token, due)
        else:
            self._set_skewed_timer(self._clock, kind, token, due)

    def notify(self, event: Event, /) -> None:
        if isinstance(event, Done):
            self.ends[event.ticket] = event
            if call := self._on_done.pop(event.ticket, None):
                self.when_done(event.ticket, call)
        if self.disk and isinstance(self.core, Serf):
            lines = self.disk.recorder.record(event, self.core.clocks[0])
            self.disk.append(lines, is_full=self.name in self._faults.disk_full)
        self._observe(self.name, event)

    # calls into the engine

    def receive(self, call: Callable[..., None], *args: object) -> None:
        """Process a message, after a delay if the member is slow."""
        delay = self._faults.slow.get(self.name)
        if delay is None:
            self.process(call, *args)
        else:
            self._queue.after(delay, self.process, call, *args)

    def process(self, call: Callable[..., None], *args: object) -> None:
        """Call a function with the current time and `args`. While the member is paused, defer the call."""
        if self.name in self._faults.paused:
            self._deferred.append((call, args))
        elif self.alive:
            call(self.now, *args)

    def catch_up(self) -> None:
        """Run the calls that were deferred while the member was paused: first messages, then timers."""
        deferred, self._deferred = self._deferred, []
        messages = [(call, args) for call, args in deferred if call != self.core.on_timer]
        timers = [(call, args) for call, args in deferred if call == self.core.on_timer]
        for call, args in messages + timers:
            self.process(call, *args)

    def on_packet(self, now: float, source: Address, messages: Sequence[PacketMessage]) -> None:
        """Pass a packet to the core, in the same parts as a real node does."""
        urgent, others = split_packet(messages)
        if urgent:
            self.core.on_packet(now, source, urgent)
        for part in others:
            self.core.on_packet(now, source, part)

    def on_request(self, now: float, stream: RequestStream, message: StreamMessage) -> None:
        """Reply to a request, or close its stream."""
        source = stream.client.address
        if refusal := self._admission.check_request(source, message):
            self.notify(MergeRefused(source, refusal.detail, refusal.kind))
            self._reply = ErrorReply(refusal.detail)
        else:
            self.core.on_stream(now, source, stream.ticket, message)
        reply, self._reply = self._reply, None
        self.unanswered.remove(stream)
        self._network.send_reply(stream, reply)

    def on_stream_end(self, now: float, ticket: Ticket, result: StreamResult) -> None:
        """Handle a connection's reply or failure. Later results for the same connection are ignored."""
        outgoing = self._connections.pop(ticket, None)
        if outgoing is None:
            return
        step = outgoing.exchange.advance(result)
        if isinstance(step, Request):
            self._connect(outgoing, step)
        else:
            self.core.on_stream_end(now, outgoing.ticket, step)

    # timers

    def on_clock_change(self) -> None:
        """Reschedule all timers to match the changed clock."""
        self._clock = self._clock or SkewedClock()
        for timer in self._queue.cancel(self.on_timer):
            self._set_skewed_timer(self._clock, *timer)

    def _set_skewed_timer(self, clock: SkewedClock, kind: Timer, token: int, due: float) -> None:
        now = self._queue.now
        when = now + clock.until(now, self._faults.clocks.get(self.name, TRUE_CLOCK), due)
        self._queue.at(when, self.on_timer, kind, token, due)

    def on_timer(self, kind: Timer, token: int, _due: float) -> None:
        if self._faults.paused or self._clock is not None:
            self.process(self.core.on_timer, kind, token)
        elif token in self._pending_timers and self.alive:  # most events are timers, and most timers are cancelled
            self.core.on_timer(self.now, kind, token)

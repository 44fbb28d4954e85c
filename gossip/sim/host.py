"""Simulated members, and the simulated disks that hold their snapshots."""

from collections.abc import Callable, Sequence
from typing import TypeAlias

from moot.gossip.faults.model import TRUE_CLOCK, SkewedClock
from moot.gossip.record import Address, Ticket
from moot.gossip.serf.core import Serf
from moot.gossip.serf.events import CommandDone, KeysDone, QueryDone
from moot.gossip.serf.snapshot import Restored, SnapshotRecorder, replay
from moot.gossip.sim.network import Network, RequestStream
from moot.gossip.swim.core import Swim
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import JoinDone
from moot.gossip.swim.messages import PacketMessage, StreamMessage
from moot.gossip.wire.keyring import Keyring
from moot.lab.model.selectors import CLONE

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
        self.recorder, self._is_incomplete = SnapshotRecorder(restored), False
        return restored

    def append(self, lines: bytes, *, is_full: bool) -> None:
        """Append lines from `recorder`. If earlier writes failed on a full disk, rewrite the whole snapshot."""
        if is_full:
            self._is_incomplete = self._is_incomplete or bool(lines)
        elif self._is_incomplete:
            self.content, self._is_incomplete = self.recorder.content(), False
        else:
            self.content += lines


class Host:
    """The simulated process of a member. Implements `swim.effects.Effects`.

    A clone such as `n1~2` announces itself under the name of the original, `n1`.
    """

    core: Swim | Serf
    """The protocol core. SimCluster assigns it later, because the host must exist before the core can be created."""

    def __init__(
        self,
        name: str,
        address: Address,
        network: Network,
        observe: Callable[[str, object], None],
        *,
        label: str,
        keyring: Keyring | None,
        disk: Disk | None,
    ) -> None:
        self.name = name
        self.member = name.partition(CLONE)[0]
        self.address = address
        self.label = label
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
        self._dialled: set[Ticket] = set()
        self._reply: StreamMessage | None = None
        self._clock: SkewedClock | None = None
        """The member's own clock, or None until a clock fault is first injected."""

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
        self._dialled.add(ticket)
        self._network.open_stream(self, to, first, ticket, timeout)

    def reply_stream(self, _ticket: Ticket, message: StreamMessage, /) -> None:
        self._reply = message

    def set_timer(self, after: float, kind: Timer, token: int, /) -> None:
        self._set_timer(kind, token, self.now + after)

    def notify(self, event: object, /) -> None:
        if isinstance(event, Done):
            self.ends[event.ticket] = event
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
        for call, args in sorted(deferred, key=lambda entry: entry[0] == self.core.on_timer):
            self.process(call, *args)

    def on_request(self, now: float, stream: RequestStream, message: StreamMessage) -> None:
        """Reply to a request, or close its stream."""
        self.core.on_stream(now, stream.client.address, stream.ticket, message)
        reply, self._reply = self._reply, None
        self.unanswered.remove(stream)
        self._network.send_reply(stream, reply)

    def on_stream_end(self, now: float, ticket: Ticket, reply: StreamMessage | None, reason: str) -> None:
        """Handle a stream's reply or failure. Later results for the same stream are ignored."""
        if ticket not in self._dialled:
            return
        self._dialled.remove(ticket)
        self.core.on_stream_end(now, ticket, reply, reason)

    # timers

    def on_clock_change(self) -> None:
        """Reschedule all timers to match the changed clock."""
        self._clock = self._clock or SkewedClock()
        for timer in self._queue.cancel(self.on_timer):
            self._set_timer(*timer)

    def _set_timer(self, kind: Timer, token: int, due: float) -> None:
        when = due
        if self._clock is not None:
            now = self._queue.now
            when = now + self._clock.until(now, self._faults.clocks.get(self.name, TRUE_CLOCK), due)
        self._queue.at(when, self.on_timer, kind, token, due)

    def on_timer(self, kind: Timer, token: int, _due: float) -> None:
        if self._faults.paused:
            self.process(self.core.on_timer, kind, token)
        elif self.alive:  # `process` is inlined for speed, because most events are timers
            self.core.on_timer(self.now, kind, token)

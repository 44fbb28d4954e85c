"""A running Serf core behind the wire codecs, for the targets that send packets and streams."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import permutations
from typing import Final

from moot.gossip.address import Address
from moot.gossip.config import LOCAL, SerfConfig, WireConfig
from moot.gossip.errors import WireError
from moot.gossip.messages.member import Member
from moot.gossip.messages.serf import KeyOperation, Query, QueryParams
from moot.gossip.messages.swim import Ack, PacketMessage, Ping, PushPull, StreamMessage
from moot.gossip.serf.members import MemberStatus, encode_tags
from moot.gossip.serf.pools import serf_guard
from moot.gossip.swim.events import Ticket
from moot.gossip.wire import limits
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.packet import PacketCodec
from moot.gossip.wire.stream import frame
from tests.support.serf import SerfDriver, push_pull
from tests.support.swim import address, alive
from tests.support.wire import BLUE, PLAIN, read, ring

NAME: Final = "n1"
"""The name of the agent in the recorded traces."""
PEERS: Final = {"node-a": address(2), "node-b": address(3), "node-c": address(4)}
RECORDED_KEYS: Final = (b"0123456789abcdef", b"1234567890abcdef")
"""The keys of the captured packets and streams."""
SWIM: Final = replace(LOCAL, gossip_interval=0.5, gossip_burst=2, retransmit_mult=2)
SERF: Final = SerfConfig(reap_interval=2.0, reconnect_interval=2.0, tombstone_timeout=3.0, event_buffer=8)
"""Little gossip and a small buffer make each run cheap. Short timeouts let members expire within a run."""
SENT_BYTES_MAX: Final = 1024 * 1024
"""How much the core may send in packets because of one input, which is at most 16 KiB."""


@dataclass(frozen=True)
class Setup:
    """The settings of the pool. If `wraps` is set, the input gets a valid label, encryption and compression."""

    wire: WireConfig
    keys: Sequence[bytes] = ()
    wraps: bool = False

    def keyring(self) -> Keyring | None:
        return ring(*self.keys) if self.keys else None


SETUPS: Final = (
    Setup(PLAIN),
    Setup(PLAIN, RECORDED_KEYS),
    Setup(replace(BLUE, verify_incoming=False), RECORDED_KEYS),
    Setup(PLAIN, wraps=True),
    Setup(BLUE, RECORDED_KEYS, wraps=True),
    Setup(replace(BLUE, compress=True), RECORDED_KEYS, wraps=True),
)
RAW_PLAIN, RAW_ENCRYPTED, RAW_LABELLED, WRAPPED_PLAIN, WRAPPED_ENCRYPTED, WRAPPED_COMPRESSED = range(len(SETUPS))


class Engine(SerfDriver):
    """A member that knows live, failed and left members, and is waiting for a probe, a join and two queries.

    Everything that it sends is encoded, and must be valid for a peer with the same settings.
    """

    def __init__(self, setup: Setup) -> None:
        self.keyring = setup.keyring()
        self.wire = setup.wire
        self.codec = PacketCodec(setup.wire, self.keyring)
        self._sent_bytes = 0
        super().__init__(
            name=NAME,
            tags={"role": "web"},
            swim_config=replace(SWIM, packet_overhead=self.codec.overhead, validate_addresses=not setup.keys),
            config=SERF,
            keyring=self.keyring,
            guard=serf_guard,
        )
        self.in_status("failed", MemberStatus.FAILED)
        self.in_status("left", MemberStatus.LEFT)
        self.receive(*(alive(name, at=at, meta=encode_tags({"role": "db"})) for name, at in PEERS.items()))
        self.run(self.serf.swim.prober.tick_due)
        self.serf.join(self.now, [PEERS["node-a"]])
        _, self.query = self.serf.sent_queries.send(self.now, QueryParams("load", ack=True))
        self.serf.sent_queries.key_operation(self.now, KeyOperation.LIST)
        self.key_query = next(body for body in self.gossip() if isinstance(body, Query) and body != self.query)

    def send_packet(self, to: Address, messages: Sequence[PacketMessage], crc: bool, /) -> None:
        super().send_packet(to, messages, crc)
        for packet in self.codec.encode_all(messages, crc):
            self._sent_bytes += len(packet)
            assert len(packet) <= limits.PACKET_MAX, f"the core sent a packet of {len(packet)} bytes"
            assert self._sent_bytes <= SENT_BYTES_MAX, "the core floods the network"

    def open_stream(self, to: Address, first: StreamMessage, ticket: Ticket, timeout: float, /) -> None:
        super().open_stream(to, first, ticket, timeout)
        read(frame(first, self.wire, self.keyring, dialer=True), self.wire, self.keyring)

    def reply_stream(self, ticket: Ticket, message: StreamMessage, /) -> None:
        super().reply_stream(ticket, message)
        read(frame(message, self.wire, self.keyring, dialer=False), self.wire, self.keyring, dialer=False)

    def receive_datagram(self, data: bytes, source: Address) -> None:
        """Pass the valid messages of a datagram to the core. The codec may raise only WireError."""
        messages: Sequence[PacketMessage] = ()
        with suppress(WireError):
            messages = self.codec.decode(data).messages
        self.receive(*messages, source=source)

    def check_health(self) -> None:
        """Let timers fire and streams fail. Afterwards the member must still be alive, and answer its peers."""
        for _ in range(2):
            self.run(1.5)
            opened, self.streams = self.streams, []
            self.fail(*opened)
        assert self.status(NAME) is MemberStatus.ALIVE, "the member does not list itself as alive"
        self.packets.clear()
        self.receive(Ping(77, NAME), source=PEERS["node-a"])
        assert any(ack.seq == 77 for _, ack in self.sent(Ack)), "the member does not answer a ping"
        # As in memberlist, no table is merged while two listed members cannot understand each other.
        if all(_understands(*pair) for pair in permutations(self.serf.swim.members.snapshot(), 2)):
            assert isinstance(self.sync(push_pull()), PushPull), "the member does not answer a push/pull"


def _understands(reader: Member, writer: Member) -> bool:
    low, high, _, delegate_low, delegate_high, *_ = reader.versions
    return low <= writer.versions[2] <= high and delegate_low <= writer.versions[5] <= delegate_high

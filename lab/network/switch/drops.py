"""The switch's part of the fault `drop`: it finds the gossip in IP packets, and replaces them."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec import Struct

from moot.gossip.errors import CryptoError, LimitExceeded, WireError
from moot.gossip.faults.model import MessageKind
from moot.lab.network.rewriting import GossipDatagram
from moot.lab.network.switch.packets import (
    FRAGMENT_OFFSET,
    FRAGMENTS_MAX,
    HEADER,
    MORE_FRAGMENTS,
    PORTS,
    UDP_HEADER_SIZE,
    Pieces,
    payload_of,
    udp_packets,
)
from moot.lab.network.switch.wire import LINK_MTU, Packet

UNFINISHED_MAX: Final = 256
"""How many fragmented datagrams to reassemble at a time."""
DATA_MAX: Final = 0xFFFF - HEADER.size - UDP_HEADER_SIZE
"""The most bytes that a UDP datagram can carry."""


class Unreadable(Struct):
    """Gossip from the member `sender` that the switch cannot decode."""

    sender: str
    needs_key: bool

    @classmethod
    def of(cls, sender: str, error: WireError) -> Unreadable:
        return cls(sender, needs_key=isinstance(error, CryptoError))

    def __str__(self) -> str:
        if self.needs_key:
            return (
                f"{self.sender} encrypts its gossip with a key that the lab does not know; "
                "it knows only the cluster's keys, and those from the operation `key install`"
            )
        return f"the gossip of {self.sender} is not in memberlist's protocol"


class Datagram(NamedTuple):
    """A UDP datagram, and the IP packets that have carried it."""

    packets: list[Packet]
    source_port: int
    to_port: int
    data: bytes

    def split(self, kinds: Collection[MessageKind], keys: Sequence[bytes]) -> tuple[list[Packet], list[Packet]]:
        """Packets with the messages to deliver, and packets with those of these kinds. Raises WireError."""
        gossip = GossipDatagram(self.data, keys)
        return self._packets_with(gossip.without(kinds)), self._packets_with(gossip.with_only(kinds))

    def _packets_with(self, data: bytes | None) -> list[Packet]:
        if data is None:
            return []
        if data == self.data:
            return self.packets
        if len(data) > DATA_MAX:  # a compressed part has grown
            raise LimitExceeded("size", f"a datagram of {len(data)} bytes")
        ports = self.source_port, self.to_port
        return [Packet(packet) for packet in udp_packets(self.packets[0].data, ports, data, LINK_MTU)]


@dataclass
class _Fragments:
    packets: list[Packet] = field(default_factory=list)
    pieces: Pieces = field(default_factory=Pieces)
    size: int | None = None
    """Known once the last fragment has arrived."""


class Reassembler:
    """Holds fragments until their datagram is complete. Like a kernel, it discards those that never become one."""

    def __init__(self) -> None:
        self._unfinished: dict[tuple[bytes, bytes, int], _Fragments] = {}

    def add(self, packet: Packet) -> Datagram | None:
        """Add an IP packet of the protocol UDP. Returns the datagram that it completes, if any."""
        _, _, identification, fragment, _, source, to = HEADER.unpack_from(packet.data)
        payload = payload_of(packet.data)
        if not fragment & (MORE_FRAGMENTS | FRAGMENT_OFFSET):
            return _datagram([packet], payload)
        key = (source, to, identification)
        fragments = self._unfinished.setdefault(key, _Fragments())
        offset = 8 * (fragment & FRAGMENT_OFFSET)
        fragments.packets.append(packet)
        fragments.pieces.add(offset, payload)
        if not fragment & MORE_FRAGMENTS:
            fragments.size = offset + len(payload)
        joined = fragments.pieces.joined()
        if len(joined) == fragments.size:
            del self._unfinished[key]
            return _datagram(fragments.packets, joined)
        if len(fragments.packets) >= FRAGMENTS_MAX:
            del self._unfinished[key]
        elif len(self._unfinished) > UNFINISHED_MAX:
            del self._unfinished[next(iter(self._unfinished))]
        return None


def _datagram(packets: list[Packet], payload: bytes) -> Datagram | None:
    """None if the payload is too short or too long for UDP."""
    if not UDP_HEADER_SIZE <= len(payload) <= UDP_HEADER_SIZE + DATA_MAX:
        return None
    source_port, to_port = PORTS.unpack_from(payload)
    return Datagram(packets, source_port, to_port, payload[UDP_HEADER_SIZE:])

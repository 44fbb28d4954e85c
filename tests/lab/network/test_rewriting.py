"""A drop removes its messages from a datagram, and keeps everything else as the sender made it."""

from random import Random

import pytest

from moot.gossip.config import WireConfig
from moot.gossip.errors import CryptoError, WireError
from moot.gossip.faults.model import MessageKind
from moot.gossip.messages.serf import JoinIntent, LeaveIntent
from moot.gossip.messages.swim import Dead, PacketMessage, Ping, Suspect, User
from moot.gossip.wire import codec
from moot.gossip.wire.packet import PacketCodec, compound, compressed
from moot.lab.network.rewriting import GossipDatagram
from moot.lab.network.switch.drops import Datagram, Reassembler
from moot.lab.network.switch.packets import HEADER, udp_packets
from moot.lab.network.switch.wire import LINK_MTU, Packet
from tests.support.swim import alive
from tests.support.wire import ring

OLD_KEY, KEY = bytes(16), bytes(range(32))
PING = Ping(7, "a-member-with-a-rather-long-name")
GOSSIP: dict[MessageKind, PacketMessage] = {
    MessageKind.ALIVE: alive("b"),
    MessageKind.SUSPECT: Suspect(1, "b", "c"),
    MessageKind.DEAD: Dead(1, "b", "c"),
    MessageKind.JOIN_INTENT: User(JoinIntent(3, "b")),
    MessageKind.LEAVE_INTENT: User(LeaveIntent(4, "b")),
}
ALIVE = codec.encode(alive("b"))


@pytest.mark.parametrize("kind", MessageKind)
@pytest.mark.parametrize("crc", [False, True])
@pytest.mark.parametrize(
    ("config", "keys"),
    [
        (WireConfig(), []),
        (WireConfig(compress=True, label=b"blue"), []),
        (WireConfig(compress=True, label=b"blue"), [KEY]),
        (WireConfig(encryption_version=0), [KEY]),
    ],
)
def test_the_receiver_gets_all_other_messages(
    kind: MessageKind, crc: bool, config: WireConfig, keys: list[bytes]
) -> None:
    wire = PacketCodec(config, ring(*keys) if keys else None)
    messages = [PING, *GOSSIP.values()] * 3
    sent = wire.encode(messages, crc)
    datagram = GossipDatagram(sent, [OLD_KEY, KEY])
    remaining, removed = datagram.without([kind]), datagram.with_only([kind])
    assert remaining is not None
    assert removed is not None
    assert len(remaining) < len(sent)
    others = [message for message in messages if message != GOSSIP[kind]]
    assert list(map(codec.encode, wire.decode(remaining).messages)) == list(map(codec.encode, others))
    assert list(map(codec.encode, wire.decode(removed).messages)) == [codec.encode(GOSSIP[kind])] * 3


@pytest.mark.parametrize(
    ("sent", "remaining"),
    [
        (ALIVE, None),
        (compound(compound(ALIVE), compressed(ALIVE)), None),
        (codec.encode(PING), codec.encode(PING)),
        (compound(b"\x63new", ALIVE, b"\x08\x0aproto"), compound(b"\x63new", b"\x08\x0aproto")),
        (compound(ALIVE, b"\x63new")[:-1], None),
    ],
    ids=["alone", "nested", "like a ciphertext", "unknown messages", "truncated"],
)
def test_unusual_datagrams(sent: bytes, remaining: bytes | None) -> None:
    assert GossipDatagram(sent, [KEY]).without([MessageKind.ALIVE]) == remaining


@pytest.mark.parametrize(
    ("sent", "error"),
    [
        (ring(KEY).encrypt(ALIVE), CryptoError),
        (b"GET / HTTP/1.1", WireError),
        (b"\x0c\0\0\0\0" + ALIVE, WireError),
        (compressed(bytes(100_000)), WireError),
        (compound(compressed(ALIVE), compressed(ALIVE)), WireError),
    ],
    ids=["unknown key", "another protocol", "wrong checksum", "bomb", "several bombs"],
)
def test_an_unreadable_datagram_is_an_error(sent: bytes, error: type[WireError]) -> None:
    with pytest.raises(error):
        GossipDatagram(sent, [OLD_KEY])


def test_fragments_are_joined_in_any_order_and_split_again() -> None:
    def receive(packets: list[Packet]) -> Datagram:
        reassembler = Reassembler()
        *waiting, datagram = map(reassembler.add, reversed(packets))
        assert waiting == [None, None]
        assert datagram is not None
        return datagram

    large = b"\x63" + bytes(3500)
    fragments = udp_packets(bytes(HEADER.size), (1, 2), compound(large, ALIVE), LINK_MTU)
    remaining, _ = receive(list(map(Packet, fragments))).split([MessageKind.ALIVE], [])
    assert receive(remaining)[1:] == (1, 2, compound(large))


def test_a_datagram_that_would_outgrow_udp_is_an_error() -> None:
    sent = compound(b"\x63" + Random(1).randbytes(50_000), compressed(b"\x63" + bytes(16_000)), ALIVE)
    with pytest.raises(WireError):
        Datagram([Packet(bytes(HEADER.size))], 1, 2, sent).split([MessageKind.ALIVE], [])

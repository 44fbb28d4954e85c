"""Datagrams that pass the fault `drop`. Each part of the input is one datagram."""

from moot.gossip.errors import WireError
from moot.gossip.faults.model import MessageKind
from moot.gossip.messages.serf import LeaveIntent
from moot.gossip.messages.swim import Alive, User
from moot.gossip.wire.packet import PacketCodec
from moot.lab.network.rewriting import GossipDatagram
from tests.fuzz import inputs
from tests.fuzz.engine import SETUPS
from tests.fuzz.targets import packets

MUTATIONS = packets.MUTATIONS
KINDS = (MessageKind.ALIVE, MessageKind.LEAVE_INTENT)
seeds = packets.seeds


def check(data: bytes) -> None:
    setup, datagrams = inputs.split(data, SETUPS)
    for datagram in datagrams:
        try:
            remaining = GossipDatagram(datagram, setup.keys).without(KINDS)
            received = PacketCodec(setup.wire, setup.keyring()).decode(remaining or b"")
        except WireError:
            continue
        for message in received.messages:
            content = message.body if isinstance(message, User) else message
            assert not isinstance(content, Alive | LeaveIntent), f"{message} has passed"

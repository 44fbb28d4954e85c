"""One process that plays all other servers of a large nomad pool. It needs a network namespace of its own."""

import multiprocessing
import socket
import threading
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from moot.gossip.address import Address
from moot.gossip.config import WireConfig
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.serf import SerfPushPull
from moot.gossip.messages.swim import Ack, Ping, PushPull
from moot.gossip.serf.members import encode_tags
from moot.gossip.wire.packet import PacketCodec
from moot.gossip.wire.stream import frame

PEER_PORT: Final = 14648
IP_PKTINFO: Final = 8
TAGS: Final = {
    "role": "nomad",
    "region": "global",
    "dc": "dc1",
    "build": "1.11.3",
    "port": "4647",
    "raft_vsn": "3",
    "vsn": "1",
}


def peer(number: int, incarnation: int = 1) -> Member:
    tags = encode_tags({**TAGS, "id": str(uuid.UUID(int=number)), "version": str(incarnation)})
    address = Address(bytes((127, 10, number // 250, number % 250 + 1)), PEER_PORT)
    return Member(f"node-{number}.global", address, incarnation, SwimStatus.ALIVE, tags)


def push_pull_of(size: int, incarnation: int = 1) -> PushPull:
    """The state of a pool that has `size` members once its receiver has joined."""
    members = [peer(number, incarnation) for number in range(size - 1)]
    state = SerfPushPull(5, {member.name: incarnation for member in members}, [], 1, [], 1)
    return PushPull(False, members, state)


def read_to_end(connection: socket.socket) -> None:
    while connection.recv(1 << 20):
        pass


def _serve(reply: bytes, codec: PacketCodec) -> None:

    def serve_streams() -> None:
        listener = socket.create_server(("", PEER_PORT))
        while True:
            with listener.accept()[0] as connection, suppress(OSError):
                connection.recv(1 << 20)
                connection.sendall(reply)
                read_to_end(connection)

    threading.Thread(target=serve_streams, daemon=True).start()
    udp = socket.socket(type=socket.SOCK_DGRAM)
    udp.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)  # so that the ack comes from the address that was pinged
    udp.bind(("", PEER_PORT))
    while True:
        data, destination, _, source = udp.recvmsg(65535, 64)
        for message in codec.decode(data).messages:
            if isinstance(message, Ping):
                udp.sendmsg([codec.encode([Ack(message.seq)], False)], destination, 0, source)


@contextmanager
def fake_peers(size: int, wire: WireConfig) -> Iterator[None]:
    """Answer pings at the addresses of all peers, and every stream with `push_pull_of(size)`."""
    reply = frame(push_pull_of(size), wire, None, dialer=False)
    process = multiprocessing.get_context("fork").Process(target=_serve, args=(reply, PacketCodec(wire, None)))
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()

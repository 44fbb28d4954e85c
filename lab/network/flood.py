"""Simulates an attacker who does not have the gossip key. All traffic stays on this machine.

It sends forged messages, garbage, bogus lengths and decompression bombs over UDP and TCP, and opens idle connections.
A label is not a secret, so the attacker uses the victim's.
"""

import socket
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from random import Random
from typing import Final

import trio

from moot.gossip.address import Address
from moot.gossip.config import WireConfig
from moot.gossip.sim.flood import FLOOD_INTERVAL, forged_message
from moot.gossip.wire.limits import PACKET_MAX
from moot.gossip.wire.packet import PacketCodec, compressed, label_header
from moot.lab.cluster.status import ClusterAgent
from moot.lab.language import operations as op
from moot.lab.language.errors import Unsupported

PACKETS_PER_CONNECTION: Final = 10
CONNECTIONS_MAX: Final = 16
CONNECT_TIMEOUT: Final = 0.5
GARBAGE_MAX: Final = 1400
BOMB: Final = compressed(b"\x08\xee" + bytes(PACKET_MAX))
"""A decompression bomb that exceeds the size limit for packets."""
BOGUS_LENGTHS: Final = (
    b"\x06\xdf\xff\xff\xff\xff",  # a push/pull whose header has four billion fields
    b"\x06\x83\xa5Nodes\xce\x7f\xff\xff\xff\xacUserStateLen\xce\x7f\xff\xff\xff\xa4Join\xc3",
    b"\x0a\xff\xff\xff\xff",  # an encrypted stream of 4 GiB
    b"\x09\x82\xa4Algo\x00\xa3Buf\xc6\xff\xff\xff\xff",
    b"\x91" * 20_000,
)


def check_flood(fault: op.Fault, members: Sequence[ClusterAgent]) -> None:
    """Raise Unsupported if a resolved fault is a flood that has no port to go to."""
    if isinstance(fault, op.Flood) and fault.on:
        for agent in members:
            if agent.name in fault.members and not agent.gossip_port:
                raise Unsupported(f"a flood goes to the port named gossip; add it to the recipe of {agent.program}")


async def flood(
    host: str,
    members: Sequence[str],
    victims: Callable[[], Sequence[ClusterAgent]],
    open_socket: Callable[[socket.SocketKind], Awaitable[trio.socket.SocketType]],
) -> None:
    """Send forged messages about `members` from `host` to the agents in `victims()`, until that list is empty."""
    rng = Random()
    source = Address.parse(host, 7946)
    codec = PacketCodec(WireConfig(), None)
    connections: deque[trio.socket.SocketType] = deque()
    sent = 0
    with await open_socket(socket.SOCK_DGRAM) as packets:
        await packets.bind((host, 0))
        while agents := victims():
            for agent in agents:
                target, label = (agent.host, agent.gossip_port), label_header(agent.label.encode())
                sent += 1
                draw = rng.random()
                if draw < 0.8:
                    packet = codec.encode([forged_message(rng, members, source)], rng.random() < 0.5)
                elif draw < 0.9:
                    packet = rng.randbytes(rng.randrange(GARBAGE_MAX))
                else:
                    packet = rng.choice((BOMB, *BOGUS_LENGTHS))
                with suppress(OSError):  # the port is closed
                    await packets.sendto(label + packet, target)
                if sent % PACKETS_PER_CONNECTION == 0:
                    with suppress(OSError, trio.BrokenResourceError), trio.move_on_after(CONNECT_TIMEOUT):
                        connection = await open_socket(socket.SOCK_STREAM)
                        connections.append(connection)
                        await connection.bind((host, 0))
                        await connection.connect(target)
                        request = rng.choice((b"", rng.randbytes(GARBAGE_MAX), *BOGUS_LENGTHS))
                        await trio.SocketStream(connection).send_all(label + request)
                while len(connections) > CONNECTIONS_MAX:
                    connections.popleft().close()
            await trio.sleep(FLOOD_INTERVAL)
    for connection in connections:
        connection.close()

"""A real node gives the protocol the same calls for a packet as a simulated member does."""

import socket
from collections.abc import Sequence

import pytest

from moot.gossip.messages.swim import Ack, Dead, PacketMessage, Ping, Suspect
from moot.gossip.serf.core import Serf
from moot.gossip.sim import VirtualPool
from moot.gossip.swim.packets import PART_MAX
from moot.gossip.wire.packet import PacketCodec
from tests.support.pool import open_pool, settings_of, until
from tests.support.swim import PEER, alive

PING = Ping(7, "n0", PEER, "n1")
GOSSIP = [Suspect(1, f"m{number}", "n1") for number in range(PART_MAX + 1)]


def record_calls(core: Serf, patch: pytest.MonkeyPatch) -> list[list[PacketMessage]]:
    calls: list[list[PacketMessage]] = []
    patch.setattr(core, "on_packet", lambda now, source, messages: calls.append(list(messages)))
    return calls


@pytest.mark.parametrize(
    "calls",
    [
        [[PING, Suspect(1, "n0", "n1")]],
        [[PING, Dead(1, "n0", "n1")]],
        [[PING], [alive("b")]],
        [[Ack(7)], [Dead(1, "n0", "n1")]],
        [[PING], GOSSIP[:PART_MAX], GOSSIP[PART_MAX:]],
    ],
    ids=["last ping", "ping of a dead member", "ping with gossip", "ack for a dead member", "much gossip"],
)
async def test_both_drivers_divide_a_packet_in_the_same_way(
    calls: Sequence[Sequence[PacketMessage]], monkeypatch: pytest.MonkeyPatch
) -> None:
    packet = [message for call in calls for message in call]

    simulation = VirtualPool(2)
    simulation.boot_converged()
    simulated = record_calls(simulation.serf("n0"), monkeypatch)
    simulation.hosts["n1"].send_packet(simulation.addresses["n0"], packet, False)
    simulation.run_until(lambda: bool(simulated), 1.0, step=0.001)

    async with open_pool(settings_of("n0")) as pool:
        node = pool["n0"]
        real = record_calls(node.serf, monkeypatch)
        datagram = PacketCodec(node.settings.effective_wire, None).encode(packet, False)
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.sendto(datagram, (node.settings.bind_host, node.address.port))
        await until(lambda: sum(map(len, real)) == len(packet))

    assert real == simulated == calls

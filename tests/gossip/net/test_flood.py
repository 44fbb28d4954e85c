"""An agent that receives the most expensive packets without a pause must not be declared failed."""

import itertools
import socket
import time
from collections.abc import Iterator

import pytest

from moot.gossip.address import Address
from moot.gossip.messages.member import VERSIONS, Member, SwimStatus
from moot.gossip.messages.serf import JoinIntent, NodeFilter, Query, TagFilter, UserEvent
from moot.gossip.messages.swim import Alive, PacketMessage, Ping, Suspect, User
from moot.gossip.wire.codec import encode
from moot.gossip.wire.packet import compound, compressed
from moot.gossip.wire.serf_codec import encode_filter
from tests.gossip.wire.test_costs import FILLERS, repeated
from tests.interop.pools import SerfPool
from tests.support.processes import GOSSIP_PORT

RATE = 50_000
SECONDS = 30.0
NOWHERE = Address(b"\x7f\x09\x09\x09", 9)


def datagrams() -> Iterator[bytes]:
    """Junk for each decoder, and packets full of new messages that cause work."""
    slots = b"\x08\x02\x81\xa6Events\xdc"
    junk = [
        *(compressed(repeated(kind + filler)) for kind in (b"\x02", b"\x08\x04") for filler in FILLERS.values()),
        *[compressed(slots + size.to_bytes(2, "big") + b"\xc0" * size) for size in (16_000, 65_000)] * 10,
    ]
    for number in itertools.count(0, 250):
        yield from junk
        expensive = encode_filter(TagFilter("role", f"(?i){number}" + r"\PL" * 250))
        names = encode_filter(NodeFilter(["victim", *[""] * 2000]))
        numbers = range(number, number + 250)
        kinds: list[list[PacketMessage]] = [
            [Ping(n, "victim", NOWHERE, "x") for n in numbers[:8]],
            [Suspect(n, "victim", f"j{n}") for n in numbers],
            [Alive(Member("b", NOWHERE, 0, SwimStatus.ALIVE, bytes([n % 250]), VERSIONS)) for n in numbers],
            [User(JoinIntent(n, "other")) for n in numbers],
            [User(UserEvent(n, "e")) for n in numbers],
            [User(Query(n, n, NOWHERE, "x", [expensive], 1, 5, 10**9, "q", b"")) for n in numbers[:15]],
            [User(Query(n, n, NOWHERE, "x", [names], 1, 5, 10**9, "q", b"")) for n in numbers[-7:]],
            [User(Query(n, n, NOWHERE, "x", [], 1, 5, 10**9, "_serf_conflict", b"x")) for n in numbers[:120]],
        ]
        yield from (compressed(compound(*map(encode, messages))) for messages in kinds)


@pytest.mark.slow
@pytest.mark.live
def test_no_member_is_declared_failed_while_one_is_flooded() -> None:
    with SerfPool("-profile=lan") as pool, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as stranger:
        victim, *_ = [pool.start("moot", name) for name in ("victim", "b", "c")]
        pool.join_all()
        begun, sent = time.monotonic(), 0
        for datagram in datagrams():
            now = time.monotonic()
            if now - begun >= SECONDS:
                break
            time.sleep(max(0.0, begun + sent / RATE - now))
            stranger.sendto(datagram, (victim.host, GOSSIP_PORT))
            sent += len(datagram)
        assert sent > RATE * SECONDS / 2
        for agent in pool.agents.values():
            assert agent.process.poll() is None
            assert "member failed" not in agent.log_text()
            assert agent.view() == pool.all_alive

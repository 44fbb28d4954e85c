"""Forged messages that an attacker sends to members."""

from collections.abc import Sequence
from random import Random
from typing import Final

from moot.gossip.address import Address
from moot.gossip.faults.model import FORGED_NAMES
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.serf import JoinIntent, LeaveIntent, UserEvent
from moot.gossip.messages.swim import Ack, Alive, Dead, Nack, PacketMessage, Ping, Suspect, User
from moot.gossip.wire.serf_codec import encode_serf

FLOOD_INTERVAL: Final = 0.05
"""Seconds between packets to one member."""
INCARNATIONS: Final = 20
"""Upper bound for forged incarnations. It is low so that members can always refute with a higher incarnation."""


def forged_message(rng: Random, names: Sequence[str], source: Address) -> PacketMessage:
    """Forge a random message about one of the named members, or about a fake member at the address `source`."""
    name = rng.choice(names)
    sender = rng.choice(names)
    incarnation = rng.randrange(INCARNATIONS)
    ghost = Member(rng.choice(FORGED_NAMES), source, 1 + incarnation, SwimStatus.ALIVE)
    intents = (JoinIntent(rng.randrange(1 << 20), name), LeaveIntent(rng.randrange(1 << 20), name))
    body = rng.choice((*intents, UserEvent(rng.randrange(1 << 20), "forged", b"", False)))
    return rng.choice(
        (
            Suspect(incarnation, name, sender),
            Dead(incarnation, name, sender),
            Alive(ghost),
            Ping(rng.randrange(1 << 30), name),
            Ack(rng.randrange(1000)),
            Nack(rng.randrange(1000)),
            User(body, encode_serf(body)),
        )
    )

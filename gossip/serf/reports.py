"""The statistics of a member, and its details about other members."""

from msgspec import Struct

from moot.gossip.messages.member import Member
from moot.gossip.swim.member_state import Suspicion
from moot.gossip.swim.state import Contact


class Stats(Struct, frozen=True, kw_only=True):
    """A member's counts, clocks and queue lengths. The names are those of Serf's statistics."""

    members: int
    """The number of listed members, of any status."""
    failed: int
    left: int
    health_score: int
    """Lifeguard's score; 0 is healthy."""
    member_time: int
    event_time: int
    query_time: int
    intent_queue: int
    event_queue: int
    query_queue: int
    swim_queue: int
    """The number of alive, suspect and dead messages waiting to be gossiped. Serf does not report this."""
    encrypted: bool
    coordinate_resets: int


class MemberDetails(Struct, frozen=True, kw_only=True):
    """Details about a name, besides its entry in the member list."""

    record: Member | None
    """SWIM's record. It can be newer than the one in the member list, and is forgotten sooner."""
    suspicion: Suspicion | None
    """The running suspicion against the member, for read-only use. None unless it is listed as alive or leaving."""
    packet_contact: Contact | None
    """The latest attempts to reach the member over UDP."""
    stream_contact: Contact | None
    """The latest attempts to reach the member over TCP."""
    flaps: int
    """How many times the member has come back soon after failing."""
    is_pruned: bool

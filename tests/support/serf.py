"""A driver for tests of Serf, and short ways to build its messages and events."""

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from moot.gossip.address import Address
from moot.gossip.config import LAN, SerfConfig
from moot.gossip.errors import WireError
from moot.gossip.messages.member import Member
from moot.gossip.messages.serf import EventSlot, JoinIntent, LeaveIntent, Query, SerfMessage, SerfPushPull, UserEvent
from moot.gossip.messages.swim import Ack, Alive, Dead, Ping, PushPull, StreamMessage, User
from moot.gossip.serf.context import SerfState
from moot.gossip.serf.core import Serf
from moot.gossip.serf.events import MemberChange, MemberEvent, QueryReceived
from moot.gossip.serf.members import MemberStatus, SerfMember
from moot.gossip.swim.effects import Timer
from moot.gossip.wire import serf_codec
from moot.gossip.wire.pack import Cursor, run_slices
from tests.support.swim import ME, PEER, Driver, address, member

ORIGIN = address(9, 7946)
SERF_TIMERS = [kind for kind in Timer if kind >= Timer.REAP]
"""With only these timers, there are no probes and no gossip rounds."""


def decode_any_serf(data: bytes, faults: list[WireError] | None = None) -> SerfMessage:
    """Decode a Serf message or Serf's part of a push/pull."""
    if data[:1] == b"\x02":
        return run_slices(serf_codec.read_state(Cursor(data), ([] if faults is None else faults).append))
    return serf_codec.decode_serf(data)


def push_pull(
    ltimes: Mapping[str, int] | None = None,
    *,
    left: Sequence[str] = (),
    ltime: int = 1,
    events: Sequence[EventSlot | None] = (),
    event_ltime: int = 1,
    query_ltime: int = 1,
) -> SerfPushPull:
    """Serf's part of a push/pull. The defaults are those of a new peer."""
    return SerfPushPull(ltime, ltimes or {}, left, event_ltime, events, query_ltime)


def member_event(change: MemberChange, name: str, at: Address = ME.address) -> MemberEvent:
    gone = MemberStatus.FAILED if change is MemberChange.FAILED else MemberStatus.LEFT
    status = MemberStatus.ALIVE if change in (MemberChange.JOIN, MemberChange.UPDATE) else gone
    return MemberEvent(change, SerfMember(member(name, at=at), status))


def query_event(ltime: int) -> QueryReceived:
    return QueryReceived(Query(ltime, 1, PEER, "a", (), 0, 0, 0, "load"), 1.0)


class SerfDriver(Driver):
    """A started Serf at 127.0.0.1 that knows the members `peers`. `options` are arguments of Serf."""

    def __init__(self, *peers: str, **options: Any) -> None:
        super().__init__()
        defaults = {"name": "me", "tags": {}, "swim_config": LAN, "config": SerfConfig(), "rng": Random(1)}
        arguments: dict[str, Any] = {"address": address(1)} | defaults | options
        self.core = self.serf = Serf(effects=self, **arguments)
        self.serf.start(0.0)
        self.alive(*peers)
        self.events.clear()

    def receive_serf(self, *bodies: object) -> None:
        """Receive Serf messages in one packet."""
        self.receive(*(User(body, repr(body).encode()) for body in bodies))

    def join_intent(self, node: str, ltime: int) -> None:
        self.receive_serf(JoinIntent(ltime, node))

    def leave_intent(self, node: str, ltime: int, prune: bool = False) -> None:
        self.receive_serf(LeaveIntent(ltime, node, prune))

    def event(self, ltime: int, name: str = "deploy", payload: bytes = b"") -> None:
        self.receive_serf(UserEvent(ltime, name, payload))

    def dies(self, name: str) -> None:
        """Receive a dead message about `name` from another member."""
        self.receive(Dead(self._incarnation(name), name, "observer"))

    def leaves(self, name: str) -> None:
        """Receive a dead message from `name` itself, without a leave intent."""
        self.receive(Dead(self._incarnation(name), name, name))

    def answers(self, name: str, at: Address | None = None) -> None:
        """Wait a moment for UDP pings, and acknowledge those to a member, or only those to one of its addresses."""
        self.run(0.05)
        for to, ping in self.sent(Ping):
            if ping.node == name and at in (None, to):
                self.receive(Ack(ping.seq), source=to)

    def in_status(self, name: str, status: MemberStatus) -> None:
        """Add a member and send the messages that lead to this status. Its Lamport time is 5 at most."""
        self.alive(name)
        if status in (MemberStatus.LEAVING, MemberStatus.LEFT):
            self.leave_intent(name, 5)
        if status is MemberStatus.LEFT:
            self.leaves(name)
        elif status is MemberStatus.FAILED:
            self.dies(name)
        assert self.status(name) is status
        self.events.clear()

    def sync(
        self, state: SerfPushPull, members: Sequence[Member] = (), *, join: bool = False
    ) -> StreamMessage | None:
        """Start a push/pull as a peer, and return the reply."""
        return self.request(PushPull(join, members, state))

    def state(self) -> SerfPushPull:
        """Serf's part of the reply to a push/pull."""
        reply = self.sync(push_pull())
        assert isinstance(reply, PushPull)
        assert isinstance(reply.state, SerfPushPull)
        return reply.state

    def member(self, name: str) -> SerfMember:
        found = self.serf.member(name)
        assert found is not None, f"{name} is not listed"
        return found

    def status(self, name: str) -> MemberStatus | None:
        found = self.serf.member(name)
        return None if found is None else found.status

    def ltime(self, name: str) -> int:
        """The Lamport time of the last intent applied."""
        return self.member(name).ltime

    def own_state(self) -> SerfState:
        """This is a method because mypy assumes that a property does not change between assertions."""
        return self.serf.state

    def clock(self, which: str = "member") -> int:
        """Return the time of the `member`, `event` or `query` clock."""
        return int(getattr(self.serf.stats(), f"{which}_time"))

    def changes(self) -> list[tuple[str, str]]:
        """The kind and member name of each member event since the last call."""
        return [(event.change.value, event.member.name) for event in self.take(MemberEvent)]

    def gossip(self) -> list[object]:
        """Serf messages for one packet; this counts as sending them once."""
        return [user.body for user in self.serf.get_broadcasts(self.now, 2, 1400)]

    def gossip_all(self) -> None:
        """Empty the broadcast queues."""
        while self.gossip():
            continue

    def _incarnation(self, name: str) -> int:
        found = self.serf.swim.members.get(name)
        assert found is not None, name
        return found.incarnation


class Responder(SerfDriver):
    """Knows the member `origin` at ORIGIN, and so answers its queries."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.receive(Alive(member("origin", at=ORIGIN)))
        self.events.clear()


def answer_join(node: SerfDriver, state: SerfPushPull, *, index: int = 0) -> None:
    """Reply on the stream with this index as the member `b`."""
    stream = node.streams[index]
    node.reply(stream, PushPull(True, [member("b", at=stream.to)], state))

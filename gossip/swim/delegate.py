"""The layer above SWIM, like memberlist's six delegates."""

from collections.abc import Collection

from moot.gossip.record import Ticket
from moot.gossip.swim.effects import Effects
from moot.gossip.swim.events import ProtocolEvent
from moot.gossip.swim.members import Member
from moot.gossip.swim.messages import PushPull, User


class Delegate:
    """Calls from Swim to the layer above. This base class passes events to the driver and does nothing else.

    `on_event`, `on_user` and `merge_remote_state` may call commands of Swim.
    """

    def __init__(self, effects: Effects) -> None:
        self._effects = effects

    def on_event(self, now: float, event: ProtocolEvent, /) -> None:
        """Called for each event in `events`."""
        self._effects.notify(event)

    def on_user(self, now: float, user: User, /) -> None:
        """Called for each user message, from a packet or a stream (memberlist NotifyMsg)."""

    def get_broadcasts(self, now: float, overhead: int, limit: int, /) -> list[User]:
        """User messages to gossip now. Each takes `overhead` bytes plus its size, up to a total of `limit`."""
        return []

    def local_state(self) -> object | None:
        """Our state for a push/pull, or None."""
        return None

    def merge_remote_state(self, now: float, remote: PushPull, join: Ticket | None, /) -> None:
        """Merge `remote.state`, after Swim has merged the members. `join` is set for the reply to `Swim.join`."""

    def on_push_pull_reply(self, now: float, peer: Member, reply: PushPull, /) -> None:
        """A peer replied to a push/pull that was not a join."""

    def guard_merge(self, members: Collection[Member], /) -> str | None:
        """A reason to refuse the push/pull of a join, or None to merge it."""
        return None

    def guard_alive(self, member: Member, /) -> str | None:
        """A reason to ignore an alive message, or None to accept it."""
        return None

    def ack_payload(self) -> bytes:
        """Payload for the ack to a direct ping; may be empty."""
        return b""

    def on_rtt(self, now: float, member: Member, rtt: float, payload: bytes, /) -> None:
        """A direct probe was answered after `rtt` seconds. `payload` is from the ack."""

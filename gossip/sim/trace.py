"""Describes the messages between simulated members, for `moot lab trace`."""

from collections.abc import Sequence
from typing import Final, Literal

from msgspec import Struct

from moot.common.durations import format_duration
from moot.common.text import count
from moot.gossip.messages.serf import SerfPushPull
from moot.gossip.messages.swim import Ack, Alive, Dead, Message, PushPull, Suspect, User

_HIDDEN: Final = ("source", "source_node", "filters", "flags", "relay_factor", "timeout_ns", "coalesce", "inner")
"""Message fields that are omitted from traces."""


class Sent(Struct, frozen=True):
    """A packet or stream message, with the time at which it was sent.

    `to` is the name of the receiver, or its address if no member ever used that address. `delays` contains one
    travel time for each copy, since a fault can duplicate a packet. If the message does not arrive, `failure` is
    `lost`, `rejected`, `refused`, `unreadable` or `host down`. The messages that a fault has removed from a packet
    are reported by themselves, as `dropped`.
    """

    at: float
    source: str
    to: str
    protocol: Literal["udp", "tcp"]
    messages: Sequence[Message]
    delays: Sequence[float]
    failure: str

    def __str__(self) -> str:
        copies = f", {len(self.delays)} copies" if len(self.delays) > 1 else ""
        end = f"{format_duration(round(min(self.delays), 6))}{copies}" if self.delays else self.failure
        return f"{'; '.join(map(describe, self.messages))} ({self.protocol}, {end})"


def describe(message: Message) -> str:
    """Describe a message by its kind and its non-empty fields."""
    match message:
        case Alive(member=member):
            return f"Alive {member.name} incarnation {member.incarnation}"
        case Suspect() | Dead():
            return f"{type(message).__name__} {message.node} incarnation {message.incarnation} by {message.source}"
        case Ack(seq=seq):
            return f"Ack {seq}"  # omit the payload, which is only a coordinate
        case PushPull(join=join, members=members, state=state):
            clock = f", clock {state.ltime}" if isinstance(state, SerfPushPull) else ""
            return f"PushPull{' (join)' if join else ''} {count(len(members), 'member')}{clock}"
    content = message.body if isinstance(message, User) else message
    parts = [type(content).__name__]
    for key in getattr(content, "__struct_fields__", ()):
        value = getattr(content, key)
        if key in _HIDDEN or value in ("", b"", None) or value is False:
            continue
        if isinstance(value, bytes):
            value = f"of {len(value)} bytes"
        if value is True:
            parts.append(key)
        elif key in ("node", "name", "seq"):
            parts.append(str(value))
        else:
            parts.append(f"{key} {value}")
    return " ".join(parts)

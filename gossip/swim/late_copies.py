"""Late copies: about a second after a broadcast, each member sends it once more, to its successor on the ring.

Deviation: memberlist's gossip is spread over about a second, so it outlasts a brief outage, such as a firewall reload
or a Wi-Fi handover. Ours is over within milliseconds. Without the late copy, a member that is cut off at that moment
would have to wait for a push/pull. The late copy also reaches members that gossip missed during a backlog.
"""

from collections import OrderedDict
from collections.abc import Hashable
from typing import NamedTuple

from moot.gossip.swim.effects import Timer
from moot.gossip.swim.messages import PacketMessage
from moot.gossip.swim.state import SwimState
from moot.gossip.swim.validation import Validation

DELAY = 6
"""Time from a broadcast to its late copy, in gossip intervals."""
COPIES_MAX = 512
"""Maximum number of waiting copies. The oldest are dropped."""


class Copy(NamedTuple):
    due: float
    size: int
    """The space that the message takes in a packet, in bytes."""
    message: PacketMessage


class LateCopies:
    """Sends at most one packet per gossip interval, with up to `room` bytes of messages."""

    def __init__(self, state: SwimState, validation: Validation, room: int) -> None:
        self._state = state
        self._validation = validation
        self._room = room
        self._copies: OrderedDict[Hashable, Copy] = OrderedDict()

    def add(self, now: float, message: PacketMessage, size: int, about: str | None = None) -> None:
        """Schedule a copy of `size` bytes. It replaces the one about the same member, if `about` is given."""
        delay = DELAY * self._state.config.gossip_interval
        if not self._copies:
            self._state.timers.set(delay, self._send, Timer.LATE_COPY)
        key = object() if about is None else about
        self._copies[key] = Copy(now + delay, size, message)
        self._copies.move_to_end(key)
        if len(self._copies) > COPIES_MAX:
            self._copies.popitem(last=False)

    def _send(self, now: float) -> None:
        """Send the copies that are due within the next interval, as far as they fit into one packet."""
        state, interval = self._state, self._state.config.gossip_interval
        messages, room = [], self._room
        while self._copies:
            copy = next(iter(self._copies.values()))
            if copy.due > now + interval or copy.size > room:
                state.timers.set(max(interval, copy.due - now), self._send, Timer.LATE_COPY)
                break
            self._copies.popitem(last=False)
            messages.append(copy.message)
            room -= copy.size
        successor = state.members.after(state.name, 1)
        if messages and successor is not None and self._validation.is_valid(successor):
            state.send(successor.address, *messages)

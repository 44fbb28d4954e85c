"""Address validation: a new host receives only pings until one of its members has answered.

Without encryption, an attacker can announce members at any address. Deviation: memberlist immediately sends gossip
and responses to such an address, which amplifies the attacker's traffic up to a hundredfold.
"""

from collections import deque
from collections.abc import Callable
from math import inf

from moot.gossip.record import Address
from moot.gossip.swim.members import Member
from moot.gossip.swim.messages import Ack, User, short_ping
from moot.gossip.swim.state import SwimState

RETRY_INTERVAL = 5.0
"""Minimum interval between validation pings to an unresponsive host, in seconds."""
HOSTS_MAX = 65_536
"""Maximum number of hosts to remember. A forgotten host is pinged again."""
WAITING_MAX = 256
"""Maximum number of user messages held back until their destination hosts have answered."""


class Validation:
    """Tracks which hosts have answered. `on_valid(now, address)` is called when a host answers for the first time."""

    def __init__(self, state: SwimState, on_valid: Callable[[float, Address], None]) -> None:
        self._state = state
        self._on_valid = on_valid
        self._hosts: dict[bytes, tuple[int, float]] = {}
        """Maps each IP address to `(sequence number, retry time)`. Validated hosts have an infinite retry time."""
        self._waiting: deque[tuple[Member, User]] = deque(maxlen=WAITING_MAX)

    def is_valid(self, member: Member) -> bool:
        """Whether the member's host has answered, or is our own."""
        if not self._state.config.validate_addresses:
            return True
        ip = member.address.plain.ip
        return self._hosts.get(ip, (0, 0.0))[1] == inf or ip == self._state.me.address.plain.ip

    def check(self, now: float, member: Member) -> bool:
        """Whether the member's host has answered. If not, ping it."""
        if self.is_valid(member):
            return True
        ip = member.address.plain.ip
        if self._hosts.get(ip, (0, 0.0))[1] <= now:
            seq = self._state.next_seq()
            self._remember(ip, seq, now + RETRY_INTERVAL)
            self._state.send(member.address, short_ping(seq, member.name))
        return False

    def send(self, now: float, to: Member, user: User) -> None:
        """Send a user message, now or when the member's host has answered."""
        if self.check(now, to):
            self._state.send(to.address, user)
        else:
            self._waiting.append((to, user))

    def on_ack(self, now: float, source: Address, ack: Ack) -> None:
        """Mark the sender's host as valid if the ack answers our validation ping."""
        if self._hosts.get(source.plain.ip, (-1, 0.0))[0] == ack.seq:
            self.mark_valid(now, source)

    def mark_valid(self, now: float, address: Address) -> None:
        """Mark a host as valid after it answered directly, and send the messages that were waiting for it."""
        ip = address.plain.ip
        if not self._state.config.validate_addresses or self._hosts.get(ip, (0, 0.0))[1] == inf:
            return
        self._remember(ip, 0, inf)
        waiting, self._waiting = self._waiting, deque(maxlen=WAITING_MAX)
        for to, user in waiting:
            self.send(now, to, user)
        self._on_valid(now, address)

    def _remember(self, ip: bytes, seq: int, until: float) -> None:
        self._hosts.pop(ip, None)
        self._hosts[ip] = seq, until
        if len(self._hosts) > HOSTS_MAX:
            del self._hosts[next(iter(self._hosts))]

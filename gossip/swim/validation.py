"""Address validation: a new host receives only pings until one of its members has answered.

Without encryption, an attacker can announce members at any address. Deviation: memberlist immediately sends gossip
and responses to such an address, which amplifies the attacker's traffic up to a hundredfold.

An answer is recognised by its random sequence number, not by its source. Hosts behind NAT, and hosts with several
addresses, answer from another address than the one that we pinged.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from math import inf

from moot.common.rate_limit import RateLimiter
from moot.gossip.address import Address
from moot.gossip.messages.member import Member
from moot.gossip.messages.swim import Ack, StreamResult, User, short_ping
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.state import SwimState

RETRY_INTERVAL = 5.0
"""Minimum interval between validation pings to an unresponsive host, in seconds."""
HOSTS_MAX = 65_536
"""Maximum number of hosts to remember. A forgotten host is pinged again."""
WAITING_MAX = 256
"""Maximum number of messages and push/pulls held back until their destination hosts have answered."""
STREAM_PINGS_MAX = 16
"""Maximum number of TCP pings per second to hosts that have not answered, besides those of probes."""


class Validation:
    """Tracks which hosts have answered. `on_valid(now, address)` is called when a host answers for the first time."""

    def __init__(self, state: SwimState, on_valid: Callable[[float, Address], None]) -> None:
        self._state = state
        self._on_valid = on_valid
        self._retry_at: dict[bytes, float] = {}
        """When each IP address may be pinged again. The time is infinite for hosts that have answered."""
        self._assumed: frozenset[bytes] = frozenset()
        self._pinged: dict[int, tuple[Address, int]] = {}
        """The destination and the timer of each unanswered ping, by sequence number."""
        self._stream_pings = RateLimiter(STREAM_PINGS_MAX, STREAM_PINGS_MAX)
        self._waiting: deque[tuple[Member, Callable[[], None]]] = deque(maxlen=WAITING_MAX)

    def assume_valid(self, hosts: frozenset[bytes]) -> None:
        """Count these IP addresses as having answered. The members of a simulation share one set."""
        self._assumed = hosts

    def is_valid(self, member: Member) -> bool:
        """Whether the member's host has answered, or is our own."""
        return self.has_answered(member.address)

    def has_answered(self, address: Address) -> bool:
        """Whether a member on this host has answered, or the host is our own. Always true in encrypted pools."""
        if not self._state.config.validate_addresses:
            return True
        ip = address.plain.ip
        return ip in self._assumed or self._retry_at.get(ip) == inf or ip == self._state.me.address.plain.ip

    def allow_stream_ping(self, now: float, address: Address) -> bool:
        """Whether we may ping this address over TCP now. Hosts that have not answered share a rate limit."""
        return self.has_answered(address) or self._stream_pings.allow(now)

    def check(self, now: float, member: Member) -> bool:
        """Whether the member's host has answered. If not, ping it."""
        if self.is_valid(member):
            return True
        ip = member.address.plain.ip
        if self._retry_at.get(ip, 0.0) <= now:
            state = self._state
            seq = state.next_seq()
            self._remember(ip, now + RETRY_INTERVAL)
            state.send(member.address, short_ping(seq, member.name))
            on_timeout = partial(self._on_timeout, member, seq)
            timer = state.timers.set(state.config.probe_timeout, on_timeout, Timer.VALIDATION)
            self._pinged[seq] = member.address, timer
            if len(self._pinged) > HOSTS_MAX:
                del self._pinged[next(iter(self._pinged))]
        return False

    def send(self, now: float, to: Member, user: User) -> None:
        """Send a user message, now or when the member's host has answered."""
        self.when_valid(now, to, lambda: self._state.send(to.address, user))

    def when_valid(self, now: float, member: Member, contact: Callable[[], None]) -> None:
        """Call `contact` now, or when the member's host has answered."""
        if self.check(now, member):
            contact()
        else:
            self._waiting.append((member, contact))

    def on_ack(self, now: float, ack: Ack) -> None:
        """Mark a host as valid if the ack answers the ping that we sent to it."""
        if ack.seq in self._pinged:
            address, timer = self._pinged.pop(ack.seq)
            self._state.timers.cancel(timer)
            self.mark_valid(now, address)

    def mark_valid(self, now: float, address: Address) -> None:
        """Mark a host as valid after it answered directly, and send the messages that were waiting for it."""
        ip = address.plain.ip
        if not self._state.config.validate_addresses or ip in self._assumed or self._retry_at.get(ip) == inf:
            return
        self._remember(ip, inf)
        waiting, self._waiting = self._waiting, deque(maxlen=WAITING_MAX)
        for member, contact in waiting:
            self.when_valid(now, member, contact)
        self._on_valid(now, address)

    def _on_timeout(self, member: Member, seq: int, now: float) -> None:
        """Try TCP, because the ping or its ack was lost. The host may still be able to receive gossip."""
        if not self.is_valid(member) and self._stream_pings.allow(now):
            self._state.ping_by_stream(member, seq, self._state.config.probe_interval, self._on_stream_end)

    def _on_stream_end(self, now: float, reply: StreamResult) -> None:
        if isinstance(reply, Ack):
            self.on_ack(now, reply)

    def _remember(self, ip: bytes, retry_at: float) -> None:
        self._retry_at.pop(ip, None)
        self._retry_at[ip] = retry_at
        if len(self._retry_at) > HOSTS_MAX:
            del self._retry_at[next(iter(self._retry_at))]

"""Decides whether a member that has left or was pruned is really back.

An alive message does not show that, whatever its incarnation. It can have been sent before the removal, and have been
delayed, or kept by a peer that missed the removal. So the member must first send a join intent that is newer than its
removal, or answer a TCP ping.

Deviation: Serf accepts the alive message. If the member is not running, it then stays listed as failed.
"""

from collections.abc import Callable
from functools import partial

from moot.gossip.messages.member import Member
from moot.gossip.messages.swim import Ack, Alive, StreamResult
from moot.gossip.serf.context import SerfContext

CHECKS_MAX = 128
"""Maximum number of concurrent TCP checks. Any other members are checked after a later push/pull."""
CHECKS_PER_SECOND = 1000
"""Approximate limit on the pings per second that the whole pool sends to one member."""


class Returns:
    """Holds back the alive messages about the members for which `is_removed` is true, and pings these members.

    Only one address per name is checked at a time. If alive messages with other addresses arrive in the meantime, the
    latest is kept and checked next. Otherwise an attacker could keep the real address from being checked by
    repeatedly announcing a false one.
    """

    def __init__(self, context: SerfContext, is_removed: Callable[[str], bool]) -> None:
        self.confirmed: set[str] = set()
        """The removed members that have shown that they are running."""
        self.checking: dict[str, Member] = {}
        self._next: dict[str, Member] = {}
        self._context = context
        self._is_removed = is_removed

    def rejects(self, member: Member) -> bool:
        """Whether an alive message may predate a removal. If so, the member is checked after a random delay."""
        name = member.name
        if not self._is_removed(name) or name in self.confirmed or self._context.live_record(name) is not None:
            return False
        checking = self.checking.get(name)
        if checking is None:
            if len(self.checking) < CHECKS_MAX:
                self._check_soon(member)
        elif member.address != checking.address:
            self._next[name] = member
        elif member.incarnation > checking.incarnation:
            self.checking[name] = member
        return True

    def on_join_intent(self, now: float, name: str) -> None:
        """A join intent has overruled the last intent about a member, so its alive message need not wait."""
        if self._is_removed(name):
            self.confirmed.add(name)
        if name in self.checking and name not in self._next:
            self._context.swim.member_states.apply_alive(now, Alive(self.checking[name]))

    def reap(self) -> None:
        """Drop the confirmations of members that are no longer known."""
        self.confirmed = set(filter(self._is_removed, self.confirmed))

    def _check_soon(self, member: Member) -> None:
        self.checking[member.name] = member
        context = self._context
        after = context.rng.random() * max(1.0, len(context.swim.members) / CHECKS_PER_SECOND)
        context.timers.set(after, lambda now: self._check(member))

    def _check(self, member: Member) -> None:
        if self._context.live_record(member.name) is not None:
            del self.checking[member.name]
            self._next.pop(member.name, None)
        else:
            self._context.swim.ping_member(member, partial(self._on_ping_end, member.name))

    def _on_ping_end(self, name: str, now: float, reply: StreamResult) -> None:
        """Accept the alive message if the member answered. Otherwise check the next address, if there is one."""
        member = self.checking.pop(name)
        other = self._next.pop(name, None)
        if isinstance(reply, Ack):
            self.confirmed.add(name)
            self._context.swim.member_states.apply_alive(now, Alive(member))
        elif other is not None:
            self._check_soon(other)

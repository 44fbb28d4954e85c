"""Decides whether a member that has left or was pruned is really back.

An alive message does not show that. It can have been sent before the removal, and have been delayed, or kept by a
peer that missed the removal. So it is accepted only if the member answers a TCP ping, or if it has a higher
incarnation and the member has also sent a new join intent.

Deviation: Serf accepts the alive message. If the member is not running, it then stays listed as failed.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf

from moot.gossip.messages.member import Member
from moot.gossip.messages.swim import Ack, Alive, StreamResult
from moot.gossip.serf.context import SerfContext

CHECKS_MAX = 128
"""Maximum number of concurrent TCP checks. Any other members are checked after a later push/pull."""
CHECKS_PER_SECOND = 1000
"""Approximate limit on the pings per second that the whole pool sends to one member."""
ANY_INCARNATION = -1
"""This is lower than every incarnation."""


@dataclass
class _Check:
    """A ping of `member` that is scheduled or under way. Only one address per name is checked at a time."""

    member: Member
    other: Member | None = None
    """The latest claim of another address. It is checked next, so that a false address cannot hide the real one."""
    is_outdated: bool = False
    """Whether the member has returned or left since the check began."""


class Returns:
    """Holds back the alive messages about removed members, and pings these members.

    `removed_with` gives the incarnation with which a member was removed, or None if it is not removed.
    """

    def __init__(self, context: SerfContext, removed_with: Callable[[str], int | None]) -> None:
        self.checking: dict[str, _Check] = {}
        self._held: dict[str, Member] = {}
        """The newest message about each member that lacks only a join intent."""
        self._accepted_above: dict[str, int] = {}
        """For the members that have shown that they are running: the incarnation that a message must exceed."""
        self._context = context
        self._removed_with = removed_with

    def rejects(self, member: Member) -> bool:
        """Whether an alive message may predate a removal. If so, the member is checked after a random delay."""
        name = member.name
        removed_with = self._removed_with(name)
        if removed_with is None or member.incarnation > self._accepted_above.get(name, inf):
            return False
        if member.incarnation > (self._held[name].incarnation if name in self._held else removed_with):
            self._held[name] = member
        check = self.checking.get(name)
        if check is None:
            if len(self.checking) < CHECKS_MAX:
                self._check_soon(member)
        elif member.address != check.member.address or check.is_outdated:
            check.other = member
        return True

    def on_join_intent(self, now: float, name: str) -> None:
        """A join intent has overruled the last intent about a member."""
        if (removed_with := self._removed_with(name)) is not None:
            self._accepted_above.setdefault(name, removed_with)
        if (held := self._held.pop(name, None)) is not None:
            self._accept(now, held)

    def forget(self, name: str) -> None:
        """Drop all signs of a member's life, because it is back or a newer leave intent has arrived."""
        self._held.pop(name, None)
        self._accepted_above.pop(name, None)
        if (check := self.checking.get(name)) is not None:
            check.is_outdated = True
            check.other = None

    def reap(self) -> None:
        """Forget the members whose removal has expired."""
        for name in {**self._held, **self._accepted_above}:
            if self._removed_with(name) is None:
                self.forget(name)

    def _accept(self, now: float, member: Member) -> None:
        self._context.swim.member_states.apply_alive(now, Alive(member))

    def _check_soon(self, member: Member) -> None:
        check = self.checking[member.name] = _Check(member)
        context = self._context
        after = context.rng.random() * max(1.0, len(context.swim.members) / CHECKS_PER_SECOND)
        context.timers.set(after, lambda now: self._ping(check))

    def _ping(self, check: _Check) -> None:
        if check.is_outdated:
            self._check_next(check)
        else:
            self._context.swim.ping_member(check.member, partial(self._on_ping_end, check))

    def _on_ping_end(self, check: _Check, now: float, reply: StreamResult) -> None:
        if check.is_outdated or not isinstance(reply, Ack):
            self._check_next(check)
            return
        name = check.member.name
        del self.checking[name]
        held = self._held.pop(name, check.member)
        self._accepted_above[name] = ANY_INCARNATION
        self._accept(now, held if held.address == check.member.address else check.member)

    def _check_next(self, ended: _Check) -> None:
        """Go on with another address, or with a message that is newer than the one that was checked."""
        del self.checking[ended.member.name]
        held = self._held.get(ended.member.name, ended.member)
        if ended.other is not None:
            self._check_soon(ended.other)
        elif held.incarnation > ended.member.incarnation and held.address == ended.member.address:
            self._check_soon(held)

"""Decides whether a member that has left or was pruned is really back: it must answer a ping.

An alive message does not show that. It can have been sent before the removal, and have been delayed, or kept by a
peer that missed the removal. Each address is pinged by itself, so that a false one cannot hide the real one.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from moot.gossip.address import Address
from moot.gossip.messages.member import Member
from moot.gossip.swim.pings import PINGS_MAX, Pings

ATTEMPTS = 4
"""How often a claim is pinged, one reap interval apart. If TCP is blocked, no push/pull would repeat it."""


@dataclass(eq=False)
class _Claim:
    """The newest record of a removed member at one address."""

    record: Member
    attempts_left: int = ATTEMPTS
    is_pinged: bool = False


class Returns:
    """Calls `on_return(now, record)` for each removed member that answers.

    `removed_at` gives the Lamport time of a member's removal, or None if it is not removed.
    """

    def __init__(
        self, pings: Pings, removed_at: Callable[[str], int | None], on_return: Callable[[float, Member], None]
    ) -> None:
        self._pings = pings
        self._removed_at = removed_at
        self._on_return = on_return
        self._claims: dict[tuple[str, Address], _Claim] = {}

    def awaited(self) -> set[str]:
        """The members whose answer may be on its way."""
        return {claim.record.name for claim in self._claims.values() if claim.is_pinged}

    def check(self, now: float, record: Member) -> None:
        """Ping a removed member at the address in this record."""
        claim = self._claims.setdefault((record.name, record.address), _Claim(record))
        claim.attempts_left = ATTEMPTS
        if record.incarnation > claim.record.incarnation:
            claim.record = record
        if len(self._claims) > PINGS_MAX:
            del self._claims[next(iter(self._claims))]
        self._ping(now, claim)

    def retry(self, now: float) -> None:
        """Ping the members that have not answered again."""
        for key, claim in list(self._claims.items()):
            if claim.attempts_left > 0 and self._removed_at(claim.record.name) is not None:
                self._ping(now, claim)
            else:
                del self._claims[key]

    def _ping(self, now: float, claim: _Claim) -> None:
        if not claim.is_pinged:
            claim.is_pinged = True
            claim.attempts_left -= 1
            self._pings.begin(now, claim.record, partial(self._on_end, claim, self._removed_at(claim.record.name)))

    def _on_end(self, claim: _Claim, removed_at: int | None, now: float, has_answered: bool) -> None:
        claim.is_pinged = False
        record = claim.record
        latest = self._removed_at(record.name)
        if has_answered and latest == removed_at:
            self._claims.pop((record.name, record.address), None)
            self._on_return(now, record)
        elif has_answered and latest is not None:  # the answer may be older than this removal
            self._ping(now, claim)

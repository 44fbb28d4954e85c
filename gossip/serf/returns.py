"""Decides whether a member that was gone is really back: it must answer a ping.

An alive message does not show that. It can have been sent before the member went, and have been delayed, or kept by a
peer that was paused or cut off. `Returns` is for members that have left or were pruned, and `HiddenMembers` for those
that have failed.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from moot.gossip.address import Address
from moot.gossip.messages.member import Member
from moot.gossip.serf.context import SerfContext
from moot.gossip.swim.pings import PINGS_MAX, PINGS_PER_SECOND, Pings

ATTEMPTS = 4
"""How often a claim is pinged, one reap interval apart. If TCP is blocked, no push/pull would repeat it."""
REPEATS_PER_SECOND = 20
"""Approximate limit on the repeated pings to all hidden members together. Their names may be forged."""


@dataclass(eq=False)
class _Claim:
    """The newest record of a removed member at one address."""

    record: Member
    attempts_left: int = ATTEMPTS
    is_pinged: bool = False


class Returns:
    """Calls `on_return(now, record)` for each removed member that answers.

    `removed_at` gives the Lamport time of a member's removal, or None if it is not removed. Each address is pinged by
    itself, so that a false one cannot hide the real one.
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


class HiddenMembers:
    """Pings failed members that Swim has taken back, and calls `on_answer(now, name)` for each one that answers.

    Swim forgets a dead member after `gossip_to_the_dead_time`, and then accepts any alive message about it.
    Deviation: Serf lists the member at once, so a peer that resumes after a pause revives it for some seconds.

    Only the member list waits here. If Swim waited too, a restarted member would get no responses to its queries, and
    no suspicions would help the resumed peer to notice the death. `removed_at` is as for `Returns`.
    """

    def __init__(
        self, context: SerfContext, removed_at: Callable[[str], int | None], on_answer: Callable[[float, str], None]
    ) -> None:
        self._context = context
        self._removed_at = removed_at
        self._on_answer = on_answer
        self._pinged: set[str] = set()
        """The members whose next ping has a timer."""

    def must_answer(self, record: Member) -> bool:
        """Whether this news of a failed member is second-hand, and may be older than the failure."""
        swim, table = self._context.swim, self._context.table
        # pings to hosts that have never answered are rate-limited, so a young pool would take minutes to heal
        if record.name not in table.failed or not swim.gossip.validation.is_valid(record):
            return False
        address, failed = record.address.plain, table[record.name].record
        is_first_hand = swim.origin is not None and swim.origin.address.plain == address
        return not is_first_hand and address == failed.address.plain and record.incarnation <= failed.incarnation

    def keep_pinging(self, now: float, name: str) -> None:
        """Ping a member about once per probe interval, for as long as it is hidden."""
        record = self._context.hidden_record(name)
        if record is None or name in self._pinged:
            return

        def ping_again(at: float) -> None:
            self._pinged.remove(name)
            self.keep_pinging(at, name)

        swim = self._context.swim
        swim.pings.begin(now, record, partial(self._on_end, name, self._removed_at(name)), is_repeated=True)
        self._pinged.add(name)
        # The next ping does not wait for this one to end, because the member may restart meanwhile.
        interval = max(swim.config.probe_interval, len(self._pinged) / REPEATS_PER_SECOND)
        self._context.timers.set(interval + len(swim.members) / PINGS_PER_SECOND, ping_again)

    def _on_end(self, name: str, removed_at: int | None, now: float, has_answered: bool) -> None:
        if has_answered and self._removed_at(name) == removed_at:  # otherwise the answer may be older than a removal
            self._on_answer(now, name)

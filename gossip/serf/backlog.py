"""The sender's side of user events: it refuses a new event that would make an earlier one too old for the peers.

An event *expires* once `event_buffer` newer ones exist, because members then reject it. Gossip sends the newest
first. So each event of the local member stays in the *backlog* until gossip has sent enough copies, and is *unsent*
until the first. Peers do not gossip what they get in a push/pull, so push/pulls end both only once they have reached
every peer.

| state             | begins with                      | an event that would expire one of the backlog is |
| ----------------- | -------------------------------- | ------------------------------------------------ |
| accepting         | an accepted event                | refused if `_is_overloaded`                      |
| refusing          | a refused event, in a large pool | refused                                          |
| awaiting handover | a refused event, in a small pool | refused                                          |

A refusal therefore ends once the oldest events have left the backlog. In a large pool, that is up to gossip. In a
small one, they stay until their gossip has ended, because the peers are behind too. But once the member has been
behind for HANDOVER_DELAY, and refuses or is about to, it starts a push/pull with every peer. This *handover* empties
the backlog. Under a mild overload, it comes before any refusal.

Deviation: Serf accepts every event, and silently loses most of a large burst.
"""

import enum
from collections import OrderedDict
from collections.abc import Iterable

from moot.gossip.address import Address
from moot.gossip.errors import TooManyEvents
from moot.gossip.messages.serf import UserEvent
from moot.gossip.messages.swim import PacketMessage, User
from moot.gossip.serf.context import SerfContext, SerfState
from moot.gossip.serf.events import EventsDropped

COPIES_MAX = 5
"""After so many copies, the peers' gossip spreads an event. With fewer, a busy pool loses events; with more, a member
refuses rates that the pool keeps up with."""
HANDOVER_DELAY = 10.0
"""Seconds from falling behind to the earliest handover, and between two handovers."""
LAG_BEHIND = 1 / 2
"""The member is behind if this share of `event_buffer` has followed the oldest event of its backlog."""
LAG_URGENT = 7 / 8
"""From this share on, a handover need not wait for a refusal."""
HANDOVER_MEMBERS_MAX = 16
"""Larger pools get no handover, since it costs up to half a megabyte for each member."""
REPORT_DELAY = 5.0
"""Seconds from the expiry of an unsent event to its report, which also counts those that expire meanwhile."""


class _State(enum.Enum):
    ACCEPTING = enum.auto()
    REFUSING = enum.auto()
    AWAITING_HANDOVER = enum.auto()


class Backlog:
    """The local member's events that its peers may lack. Times are those of the event clock."""

    def __init__(self, context: SerfContext) -> None:
        self.unsent: OrderedDict[UserEvent, None] = OrderedDict()
        """The unsent events, oldest first."""
        self.expired = 0
        """How many unsent events have expired since the last report."""
        self._missing: OrderedDict[UserEvent, int] = OrderedDict()
        """The backlog, oldest first, with the number of copies that each event still needs."""
        self._exchanged: dict[str, int] = {}
        """For each live peer, the time before which push/pulls have brought it all events."""
        self._last_exchange = 0
        """The same time for the latest push/pull, with any peer."""
        self._state = _State.ACCEPTING
        self._handover_timer = 0
        self._handover_due = 0.0
        self._context = context

    def add(self, now: float, event: UserEvent) -> None:
        """Accept the newest event, or raise TooManyEvents."""
        timers = self._context.timers
        oldest = next(iter(self._missing), event)
        lag = (event.ltime - oldest.ltime) / self._context.config.event_buffer
        if lag <= LAG_BEHIND:
            self._handover_due = now + HANDOVER_DELAY
        if self._must_refuse(oldest, event.ltime):
            self._state = _State.AWAITING_HANDOVER if self._is_small_pool else _State.REFUSING
            if self._handover_timer not in timers.pending:
                self._handover_timer = timers.set(max(self._handover_due - now, 0), self._hand_over)
            raise TooManyEvents("too many events are waiting for gossip; try again later")
        self._state = _State.ACCEPTING
        timers.cancel(self._handover_timer)
        if lag > LAG_URGENT and now >= self._handover_due:
            self._hand_over(now)
        self.unsent[event] = None
        if self._peer_count:
            self._missing[event] = self._copies_needed

    def on_gossiped(self, messages: Iterable[PacketMessage]) -> None:
        """Count a copy of each own event in a packet."""
        if self._is_empty:
            return
        for message in messages:
            if isinstance(message, User) and isinstance(event := message.body, UserEvent):
                self.unsent.pop(event, None)
                if self._missing.get(event, 0) > 1:
                    self._missing[event] -= 1
                elif self._state is not _State.AWAITING_HANDOVER:
                    self._missing.pop(event, None)

    def on_gossip_ended(self, event: UserEvent) -> None:
        """Stop waiting for an event that is no longer queued, or that fits into no packet."""
        self._missing.pop(event, None)

    def on_push_pull(self, other_end: Address, ltime: int) -> None:
        """Record that a push/pull has brought a peer all events before this time."""
        if self._is_empty:
            return
        self._last_exchange = ltime
        peers = [peer for peer in self._context.swim.members if peer.is_live and peer.name != self._context.name]
        self._exchanged = {peer.name: self._exchanged.get(peer.name, 0) for peer in peers}
        # A peer that connects to us has a random port, so we know it only if it is alone on its host.
        on_host = [peer for peer in peers if peer.address.plain.ip == other_end.plain.ip]
        for peer in on_host:
            if len(on_host) == 1 or peer.address.plain == other_end.plain:
                self._exchanged[peer.name] = ltime
        self._drop_before(min(self._exchanged.values(), default=0))

    def expire(self, ltime: int) -> None:
        """Drop the events that are too old at this time, and report the unsent ones later."""
        unsent = self._drop_before(ltime - self._context.config.event_buffer)
        if unsent and self._peer_count:  # without peers, no member has missed them
            if not self.expired:
                self._context.timers.set(REPORT_DELAY, self._report_expired)
            self.expired += unsent

    @property
    def _is_empty(self) -> bool:
        return not (self.unsent or self._missing)

    @property
    def _peer_count(self) -> int:
        swim = self._context.swim
        return swim.members.live_count - swim.me.is_live

    @property
    def _is_small_pool(self) -> bool:
        return self._peer_count < HANDOVER_MEMBERS_MAX

    @property
    def _copies_needed(self) -> int:
        return min(self._peer_count, COPIES_MAX)

    def _must_refuse(self, oldest: UserEvent, ltime: int) -> bool:
        if ltime - oldest.ltime < self._context.config.event_buffer or not self._peer_count:
            return False
        return self._state is not _State.ACCEPTING or self._is_overloaded(oldest, ltime)

    def _is_overloaded(self, oldest: UserEvent, ltime: int) -> bool:
        """Whether an event has been unsent for long, or many lack copies that push/pulls will not make up for."""
        behind = LAG_BEHIND * self._context.config.event_buffer
        first_unsent = next((event for event in self.unsent if event in self._missing), None)
        if first_unsent is not None and ltime - first_unsent.ltime > behind:
            return True
        # If the pool's push/pulls run before an event expires, they complete what two copies have begun.
        missing_max = max(self._copies_needed - 2, 1)
        is_repairable = oldest.ltime < self._last_exchange and self._missing[oldest] <= missing_max
        return len(self._missing) > behind and not is_repairable

    def _hand_over(self, now: float) -> None:
        is_leaving = self._context.state is not SerfState.ALIVE  # a leave has its own handover
        self._handover_due = now + HANDOVER_DELAY
        if self._missing and self._is_small_pool and not is_leaving:
            self._context.swim.push_pulls.begin(HANDOVER_MEMBERS_MAX)

    def _drop_before(self, ltime: int) -> int:
        """Forget the events before this time. Returns how many of them were unsent."""
        unsent = len(self.unsent)
        for events in (self._missing, self.unsent):
            while events and next(iter(events)).ltime < ltime:
                events.popitem(last=False)
        return unsent - len(self.unsent)

    def _report_expired(self, now: float) -> None:
        if self._context.state is SerfState.ALIVE:  # a leave reports them at its end
            self._context.effects.notify(EventsDropped(self.expired))
            self.expired = 0

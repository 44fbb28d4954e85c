"""The member list: applies Swim's events, join and leave intents, and the state of peers.

Swim only reports that a member no longer answers. The member has left if a leave intent about it arrives, before or
after that report. Otherwise it has failed.
"""

from collections import Counter
from collections.abc import Collection, Sequence, Set
from functools import partial
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.serf import JoinIntent, LeaveIntent, SerfPushPull
from moot.gossip.messages.swim import User
from moot.gossip.serf.context import SerfContext, SerfState
from moot.gossip.serf.events import MemberChange, MemberEvent, MemberLeaving
from moot.gossip.serf.lamport import LTIME_MAX, LamportClock
from moot.gossip.serf.members import MemberStatus, SerfMember, entry_size
from moot.gossip.serf.returns import ANY_INCARNATION, Returns
from moot.gossip.swim.members import MEMBERS_MAX
from moot.gossip.swim.push_pull import MERGE_PAUSE

TABLE_BYTES_MAX = 3328 * 1024
"""Maximum size of the members in Serf's part of a push/pull: 80,000 names of 26 bytes. With the event buffer
(4.6 MiB) and Swim's part (12 MiB) added, a push/pull stays below the 20 MiB that a peer accepts.
"""
RECENT_MAX = 8192
"""Maximum number of stored intents about unknown members. Their names take up at most 4 MiB."""
TIMES_MAX = 1024
"""Maximum number of a push/pull's Lamport times that are applied in one batch."""
UNKNOWN_NAME_MAX = 512
"""Intents about unknown members are dropped if the name is longer than this. Serf allows 128 characters."""
REMINDERS = 50
"""Target number of reminders (see `_remind`) that the whole pool sends to a leaving member per reap interval."""
PRUNED_MAX = 8192
"""Maximum number of pruned names; the oldest are dropped first."""


class Pruned(Struct, frozen=True):
    """The incarnation and Lamport time of a member when it was pruned.

    The entry expires at `until`. After `relist_at` the member is listed again if Swim still considers it alive. Both
    are seconds on the driver's clock.
    """

    incarnation: int
    ltime: int
    until: float
    relist_at: float


class PrunedMembers(dict[str, Pruned]):
    """Pruned members by name. They are remembered, because peers that missed the prune still send news of them."""

    def add(self, name: str, pruned: Pruned) -> None:
        """Add or replace an entry, evicting the oldest if necessary."""
        self.pop(name, None)
        if len(self) >= PRUNED_MAX:
            del self[next(iter(self))]
        self[name] = pruned


class Membership:
    """Maintains the member list and its Lamport clock, and remembers intents and prunes for unlisted members."""

    def __init__(self, context: SerfContext) -> None:
        self.clock = LamportClock()
        self.pruned = PrunedMembers()
        self.returns = Returns(context, self._removed_with)
        self.flaps: Counter[str] = Counter()
        """How many times each member came back within the flap timeout after a failure."""
        self._recent: dict[str, tuple[JoinIntent | LeaveIntent, float]] = {}
        """The newest intent about each unknown name, and its arrival time. Intents can overtake alive messages."""
        self._merged: dict[str, int] = {}
        """Lamport times of members that came from a push/pull, where joins and leaves look the same."""
        self._prune_timers: dict[str, int] = {}
        """The timers of pending prunes, by member name. The delay gives the member time to refute."""
        self._merge_timer = 0
        """The timer for the next batch of a large push/pull. While it is pending, others get only one batch."""
        self._refuting = False
        self._context = context
        self._name = context.name
        self._config = context.config
        self._table = context.table

    def _removed_with(self, name: str) -> int | None:
        """The incarnation with which a member has left or was pruned. None if it was not, or is live in Swim."""
        if not (name in self.pruned or name in self._table.left) or self._context.live_record(name) is not None:
            return None
        if name in self.pruned:
            return self.pruned[name].incarnation
        # as long as Swim remembers the member, it drops old messages itself
        return ANY_INCARNATION if name in self._context.swim.members else self._table[name].record.incarnation

    # events from Swim

    def on_joined(self, now: float, record: Member) -> None:
        """Add a new member, or mark a known one as alive (serf.go handleNodeJoin)."""
        name = record.name
        known = self._table.get(name)
        pruned = self.pruned.pop(name, None)
        intent, _ = self._recent.pop(name, (None, 0.0))
        self._merged.pop(name, None)
        self.returns.forget(name)
        if known is not None:
            if known.status is MemberStatus.FAILED and now - known.gone_at < self._config.flap_timeout:
                self.flaps[name] += 1
                self._context.counters.flaps += 1
            member = SerfMember(record, MemberStatus.ALIVE, known.ltime)
        elif intent is not None:
            status = MemberStatus.LEAVING if isinstance(intent, LeaveIntent) else MemberStatus.ALIVE
            member = SerfMember(record, status, intent.ltime)
        else:
            # Deviation: in Serf, a pruned member that returns while the prune is still being gossiped stays
            # marked as leaving until it sends a newer join intent, which may never happen
            member = SerfMember(record, MemberStatus.ALIVE, pruned.ltime if pruned is not None else 0)
        self._cancel_prune(name)
        self._change(MemberChange.JOIN, member)
        self._make_room()

    def on_updated(self, record: Member) -> None:
        """Update the tags and address of a member (serf.go handleNodeUpdate)."""
        known = self._table.get(record.name)
        if known is not None:
            self._change(MemberChange.UPDATE, replace(known, record=record))

    def on_gone(self, now: float, record: Member, source: str) -> None:
        """Mark a member as left or failed (serf.go handleNodeLeave).

        A LEAVING member becomes LEFT and any other becomes FAILED, regardless of Swim's status. `source` is the
        member that declared it dead.
        """
        known = self._table.get(record.name)
        if known is None:
            return
        if known.status is MemberStatus.LEAVING or record.name == self._name:
            self._change(MemberChange.LEAVE, SerfMember(record, MemberStatus.LEFT, known.ltime, now), source)
        elif known.status is MemberStatus.ALIVE:
            self._change(MemberChange.FAILED, SerfMember(record, MemberStatus.FAILED, known.ltime, now), source)
        self._make_room()

    # intents

    def apply_leave_intent(self, now: float, intent: LeaveIntent) -> bool:
        """Apply a leave intent (serf.go handleNodeLeaveIntent). Returns whether it is new and should be gossiped."""
        if not self._witness(intent.ltime):
            return False
        known = self._table.get(intent.node)
        if known is None:
            return self._store_intent(now, intent)
        is_me = intent.node == self._name
        if is_me and self._context.state is SerfState.ALIVE and intent.ltime >= known.ltime:
            # Deviation: Serf ignores the intent if its Lamport time equals ours. But a push/pull does not distinguish
            # between the times of join and leave intents, so we may have adopted that time before the leave intent
            # arrives. If we then ignored the intent, other members would keep listing us as leaving.
            self._refute()
            return False
        # Deviation: if a push/pull brings the time of this intent first, Serf ignores the intent as old, and later
        # lists the member as failed
        was_overtaken = intent.ltime == known.ltime == self._merged.get(intent.node)
        if intent.ltime <= known.ltime and not was_overtaken:
            return False
        self._merged.pop(intent.node, None)
        self.returns.forget(intent.node)
        member = replace(known, ltime=intent.ltime)
        if known.status is MemberStatus.ALIVE:
            member = replace(member, status=MemberStatus.LEAVING)
            self._table.put(member)
            self._context.effects.notify(MemberLeaving(member, self._context.swim.origin))
        elif known.status is MemberStatus.FAILED:
            member = replace(member, status=MemberStatus.LEFT)
            self._change(MemberChange.LEAVE, member)
        else:
            self._table.put(member)
        if intent.prune and not is_me:
            self._prune(now, member)
        return True

    def apply_join_intent(self, now: float, intent: JoinIntent) -> bool:
        """Apply a join intent (serf.go handleNodeJoinIntent). Returns whether it is new and should be gossiped."""
        is_new = self._witness(intent.ltime) and self._record_join(now, intent)
        if is_new:
            self.returns.on_join_intent(now, intent.node)
        return is_new

    def _record_join(self, now: float, intent: JoinIntent) -> bool:
        known = self._table.get(intent.node)
        if known is None:
            return self._store_intent(now, intent)
        if intent.ltime <= known.ltime:
            return False
        if known.status is MemberStatus.LEAVING:
            member = SerfMember(known.record, MemberStatus.ALIVE, intent.ltime)
            self._cancel_prune(intent.node)
            self._table.put(member)
            self._context.effects.notify(MemberLeaving(member, self._context.swim.origin))
        else:  # failed and left members keep their status
            self._table.put(SerfMember(known.record, known.status, intent.ltime, known.gone_at))
        return True

    def broadcast_join(self, now: float) -> None:
        """Gossip a join intent about the local member with the current Lamport time (serf.go broadcastJoin)."""
        if self._context.state is SerfState.ALIVE:
            intent = JoinIntent(self.clock.time, self._name)
            self.apply_join_intent(now, intent)
            self._context.queues.put(now, User(intent))

    def _refute(self) -> None:
        """Refute a leave intent about the local member after one gossip interval.

        Deviation: Serf immediately answers each leave intent with a join intent, so a flood of leave intents causes a
        flood of join intents. Here one join intent with a higher Lamport time refutes all the leave intents that
        arrived during the interval.
        """

        def refute(at: float) -> None:
            self._refuting = False
            self.broadcast_join(at)

        if not self._refuting:
            self._refuting = True
            self._context.timers.set(self._context.swim.config.gossip_interval, refute)

    def _witness(self, ltime: int) -> bool:
        """Advance the clock beyond a received time. Returns False if the time is implausible."""
        if not self.clock.witness(ltime):
            self._context.counters.refused["lamport-time"] += 1
            return False
        return True

    def _store_intent(self, now: float, intent: JoinIntent | LeaveIntent) -> bool:
        """Store an intent about an unlisted name. Returns whether it is new and should be gossiped.

        Deviation: the number of stored intents is limited here, but not in Serf. At the limit, new names are rejected
        and old ones are kept. If old intents were evicted instead, they would count as new when they arrived again,
        and members would gossip a flood of forged names indefinitely.
        """
        name = intent.node
        ltime = intent.ltime
        leave = isinstance(intent, LeaveIntent)
        pruned = self.pruned.get(name)
        if pruned is not None:
            if ltime <= pruned.ltime:
                return False
            if leave:
                self.pruned[name] = replace(pruned, ltime=ltime)
                self.returns.forget(name)
                return True
            del self.pruned[name]
        if not leave and self._relist(name, ltime):
            return True
        if name in self._recent:
            if ltime <= self._recent[name][0].ltime:
                return False
        elif len(self._recent) >= RECENT_MAX or len(name) > UNKNOWN_NAME_MAX:
            return False
        self._recent[name] = intent, now
        return True

    # push/pulls

    def merge(self, now: float, remote: SerfPushPull, members: Collection[Member]) -> None:
        """Merge the members of a peer's push/pull (delegate.go MergeRemoteState). `members` is Swim's part of it.

        A push/pull does not contain the leave intents themselves. As in Serf, for each member that the peer lists as
        left, we apply a leave intent whose Lamport time is one above the time that the peer reports for that member.

        Deviation: we do this only for failed and unknown members, and for the local member, which refutes the
        intent. Serf does it for all members, so a peer's outdated list can make Serf mark a member that has rejoined
        as leaving. Skipping live members is safe: if one really left, Swim's part of the push/pull has already
        marked it as failed.
        """
        if remote.ltime > 0:
            self._witness(remote.ltime - 1)
        ltimes = remote.status_ltimes
        left = remote.left_members
        get = self._table.get
        relevant = {*self._table.failed, self._name}
        # only RECENT_MAX intents about unknown names can be stored
        unknown = islice((name for name in left if get(name) is None), RECENT_MAX)
        for name in (*dict.fromkeys(filter(relevant.__contains__, left)), *unknown):
            self.apply_leave_intent(now, LeaveIntent(ltimes.get(name, 0) + 1, name))
        newer = list(self._table.newer(ltimes, RECENT_MAX))
        if len(newer) > TIMES_MAX:
            newer.sort(key=lambda entry: get(entry[0]) is None)  # known members first
        self._merge_times(newer, {name for name, _ in newer}.intersection(left), members, now)

    def _merge_times(
        self, newer: Sequence[tuple[str, int]], gone: Set[str], members: Collection[Member], now: float
    ) -> None:
        """Apply one batch of a peer's Lamport times now, and the rest after a pause, as Swim does with members."""
        if len(newer) > TIMES_MAX and self._merge_timer not in self._context.timers.pending:
            rest = partial(self._merge_times, newer[TIMES_MAX:], gone, members)
            self._merge_timer = self._context.timers.set(MERGE_PAUSE, rest)
        missed = []
        later = []
        for name, ltime in newer[:TIMES_MAX]:
            member = self._table.get(name)
            if member is not None and ltime <= member.ltime:
                # the usual case: the peer's Lamport time for this member is no newer than ours
                continue
            pruned = self.pruned.get(name)
            if pruned is not None and ltime < pruned.ltime:
                missed.append(LeaveIntent(pruned.ltime, name, True))
            elif name in gone:
                continue
            elif pruned is not None:
                later.append(JoinIntent(ltime, name))
            else:
                self.apply_join_intent(now, JoinIntent(ltime, name))
                if member is not None:
                    self._merged[name] = ltime
        if later:
            self._merge_returns(now, later, members)
        if missed:
            self._repeat_prunes(now, missed, members)

    def _merge_returns(self, now: float, later: Sequence[JoinIntent], members: Collection[Member]) -> None:
        """Apply the times that a peer has for pruned members, if it takes these members to be alive.

        For any other member, a time after the prune is more likely that of a force-leave.
        """
        alive = {member.name for member in members if member.status is SwimStatus.ALIVE}
        for intent in later:
            if intent.node in alive:
                self.apply_join_intent(now, intent)

    def _repeat_prunes(self, now: float, missed: Sequence[LeaveIntent], members: Collection[Member]) -> None:
        """Repeat the prunes that a peer has missed. `members` is that peer's table.

        Deviation: Serf does not gossip after a push/pull, so a peer that missed the prune keeps the member and passes
        it on to others until the member is reaped.
        """
        living = {member.name for member in members if member.is_live}
        for intent in missed:
            # skip members that may have restarted, because Serf agents would prune them even if they are alive
            is_back = intent.node in living and self._context.live_record(intent.node) is None
            if not is_back and intent.node not in self.returns.checking:
                self._context.queues.put(now, User(intent), name=intent.node)

    # timers

    def reap(self, now: float) -> None:
        """Remove expired intents, expired prunes, and members that failed or left too long ago."""
        for names, timeout in (
            (self._table.failed, self._config.reconnect_timeout),
            (self._table.left, self._config.tombstone_timeout),
        ):
            for name in list(names):
                if now - self._table[name].gone_at > timeout and name != self._name:
                    self._remove(name)
        self._remind(now)
        expired = now - self._config.recent_intent_timeout
        self._recent = {name: (intent, at) for name, (intent, at) in self._recent.items() if at >= expired}
        for name, pruned in list(self.pruned.items()):
            if pruned.until <= now:
                del self.pruned[name]
            if min(pruned.until, pruned.relist_at) <= now and self._relist(name, pruned.ltime):
                self.pruned.pop(name, None)
        self.returns.reap()

    def _remind(self, now: float) -> None:
        """Send a leave intent to members that are listed as leaving but still answer, so that they refute it.

        Deviation: in Serf, such a member can be listed as leaving forever. If a leave intent and a join intent have
        the same Lamport time, peers that receive the leave intent first reject the join intent as old, and the member
        itself ignores the leave intent for the same reason.
        """
        share = REMINDERS / max(1, self._table.alive_count)
        for name in list(self._table.leaving):
            member = self._table[name]
            record = self._context.live_record(name)
            if record is None or name == self._name or member.ltime >= LTIME_MAX:
                continue
            if self._context.rng.random() < share:
                self._context.swim.send_user(now, record, User(LeaveIntent(member.ltime + 1, name)))

    def choose_failed(self) -> SerfMember | None:
        """Choose a failed member to reconnect to, or None (serf.go reconnect).

        The probability of choosing one is the ratio of failed to live members.
        """
        table = self._table
        rng = self._context.rng
        failed = list(table.failed)
        if not failed or rng.random() > len(failed) / max(1, len(table) - len(failed) - len(table.left)):
            return None
        return table.get(failed[int(rng.random() * len(failed))])

    # the size limit

    def has_room(self, name: str) -> bool:
        """Whether the table would have room for this member if all failed and left members were evicted.

        Deviation: Serf's table has no limit; see `_make_room`.
        """
        known = self._table.get(name)
        if known is not None and known.status in (MemberStatus.ALIVE, MemberStatus.LEAVING):
            return True
        return self._table.live_size + entry_size(name) <= TABLE_BYTES_MAX

    def _make_room(self) -> None:
        """Evict members until the table is within its limits: left members before failed ones, oldest first.

        Deviation: Serf keeps every failed member for a day, so forged names can fill its memory and make its
        push/pulls too large for peers to accept. The number of live members is limited by `has_room`.
        """
        table = self._table
        while len(table) > MEMBERS_MAX or table.size > TABLE_BYTES_MAX:
            gone = next(iter(table.left), next(iter(table.failed), None))
            if gone is None or gone == self._name:
                return
            self._remove(gone)

    # prunes

    def _prune(self, now: float, member: SerfMember) -> None:
        """Remove a member that has left. A member that is still leaving is first given time to refute.

        Deviation: Serf holds its member lock while it waits, and removes the member even after a refutation.
        """
        name = member.name

        def prune(at: float) -> None:
            del self._prune_timers[name]
            member = self._table.get(name)
            if member is not None and member.status in (MemberStatus.LEAVING, MemberStatus.LEFT):
                self._remove_pruned(at, member)

        if member.status is not MemberStatus.LEAVING:
            self._remove_pruned(now, member)
        elif name not in self._prune_timers:
            after = self._config.broadcast_timeout + self._config.leave_propagate_delay
            self._prune_timers[name] = self._context.timers.set(after, prune)

    def _cancel_prune(self, name: str) -> None:
        if name in self._prune_timers:
            self._context.timers.cancel(self._prune_timers.pop(name))

    def _remove_pruned(self, now: float, member: SerfMember) -> None:
        name = member.name
        self._cancel_prune(name)
        record = self._context.swim.members.get(name) or member.record
        until = now + self._config.prune_memory
        relist_at = now + self._config.relist_timeout
        self.pruned.add(name, Pruned(record.incarnation, member.ltime, until, relist_at))
        self._remove(name)

    def _relist(self, name: str, ltime: int) -> bool:
        """List a pruned member again if Swim shows that it is alive.

        Deviation: in Serf, such a member continues to gossip, but stays unlisted until it restarts.
        """
        record = self._context.live_record(name)
        if record is None or name in self._table or not self.has_room(name):
            return False
        self._change(MemberChange.JOIN, SerfMember(record, MemberStatus.ALIVE, ltime))
        return True

    def _remove(self, name: str) -> None:
        member = self._table.remove(name)
        self.flaps.pop(name, None)
        self._merged.pop(name, None)
        self._context.forget(name)
        self._context.effects.notify(MemberEvent(MemberChange.REAP, member, origin=self._context.swim.origin))

    def _change(self, change: MemberChange, member: SerfMember, source: str = "") -> None:
        self._table.put(member)
        self._context.effects.notify(MemberEvent(change, member, source, self._context.swim.origin))

"""Bugs that tests plant in the engine. Each has a built-in scenario, and the checks that must notice it there."""

from collections.abc import Callable, Sequence

import pytest
from msgspec.structs import replace

from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.serf import JoinIntent, LeaveIntent, SerfPushPull, UserEvent
from moot.gossip.messages.swim import Alive
from moot.gossip.serf.events import MemberChange, UserEventReceived
from moot.gossip.serf.lamport import RecentMessages
from moot.gossip.serf.members import MemberStatus, SerfMember
from moot.gossip.serf.membership import Membership, PrunedMembers
from moot.gossip.serf.returns import HiddenMembers
from moot.gossip.serf.user_events import UserEvents
from moot.gossip.swim import member_state
from moot.gossip.swim.address_changes import AddressChanges
from moot.gossip.swim.member_state import Decision, MemberStates, Suspicion
from moot.gossip.swim.probe import Prober
from moot.gossip.swim.push_pull import PushPullSync

Plant = Callable[[pytest.MonkeyPatch], None]


def replaces(owner: object, name: str) -> Callable[[Callable[..., object]], Plant]:
    """Turn a function into a bug that replaces `owner.name`. Its first argument is the original function."""
    original = getattr(owner, name)
    return lambda bug: lambda patch: patch.setattr(owner, name, lambda *args: bug(original, *args))


def skip(owner: type, method: str, result: object = None) -> Plant:
    """Return a bug in which a method does nothing."""
    return lambda patch: patch.setattr(owner, method, lambda *_, **__: result)


def no_probes(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Prober, "on_tick", lambda self, now: self._schedule(now, self._state.config.probe_interval))


def failed_probes_ignored(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Prober, "on_deadline", lambda self, now: self._end())


@replaces(member_state, "decide_alive")
def any_alive_message_accepted(
    decide: Callable[..., Decision], known: Member | None, received: Member, me: str, reclaimable: bool
) -> Decision:
    if known is not None and known.name != me and known.status is SwimStatus.DEAD:
        return Decision.APPLY
    return decide(known, received, me, reclaimable)


@replaces(member_state, "suspicion_timeout")
def suspicion_timeout_halved(timeout: Callable[..., float], *arguments: object) -> float:
    return timeout(*arguments) / 2


@replaces(PushPullSync, "_merge_members")
def push_pull_ignores_the_dead(
    merge: Callable[..., None], self: PushPullSync, now: float, members: Sequence[Member]
) -> None:
    merge(self, now, [member for member in members if member.status is SwimStatus.ALIVE])


@replaces(Membership, "merge")
def push_pull_ignores_the_left(
    merge: Callable[..., None], self: Membership, now: float, remote: SerfPushPull, members: Sequence[Member]
) -> None:
    merge(self, now, replace(remote, left_members=()), members)


@replaces(Membership, "apply_leave_intent")
def older_leave_intent_accepted(
    apply: Callable[..., bool], self: Membership, now: float, intent: LeaveIntent
) -> bool:
    known = self._table.get(intent.node)
    if known is None or intent.ltime >= known.ltime:
        return apply(self, now, intent)
    apply(self, now, replace(intent, ltime=known.ltime + 1))
    return False  # otherwise the intent would be gossiped forever


@replaces(Membership, "apply_leave_intent")
def equal_leave_intent_accepted(
    apply: Callable[..., bool], self: Membership, now: float, intent: LeaveIntent
) -> bool:
    known = self._table.get(intent.node)
    if known is not None and intent.ltime == known.ltime:
        self._table.put(replace(known, ltime=known.ltime - 1))
    return apply(self, now, intent)


@replaces(Membership, "apply_join_intent")
def older_join_intent_accepted(apply: Callable[..., bool], self: Membership, now: float, intent: JoinIntent) -> bool:
    known = self._table.get(intent.node)
    if known is not None and known.status is MemberStatus.LEAVING:
        self._table.put(replace(known, ltime=-1))
    return apply(self, now, intent)


@replaces(UserEvents, "_receive")
def event_delivered_twice(receive: Callable[..., bool], self: UserEvents, event: UserEvent) -> bool:
    is_new = receive(self, event)
    if is_new:
        self._context.effects.notify(UserEventReceived(event))
    return is_new


def event_lost(patch: pytest.MonkeyPatch) -> None:
    add = RecentMessages.add
    patch.setattr(RecentMessages, "add", lambda self, *event: add(self, *event) and False)


@replaces(Membership, "_change")
def new_tags_ignored(
    change: Callable[..., None], self: Membership, kind: MemberChange, member: SerfMember, *more: object
) -> None:
    if kind is not MemberChange.UPDATE or member.name == self._name:
        change(self, kind, member, *more)


@replaces(Membership, "_change")
def crash_taken_for_leave(
    change: Callable[..., None], self: Membership, kind: MemberChange, member: SerfMember, *more: object
) -> None:
    if kind is MemberChange.FAILED:
        kind, member = MemberChange.LEAVE, replace(member, status=MemberStatus.LEFT)
    change(self, kind, member, *more)


@replaces(Membership, "choose_failed")
def only_first_failed_reconnected(choose: Callable[..., SerfMember | None], self: Membership) -> SerfMember | None:
    return choose(self) and self._table[next(iter(self._table.failed))]


@replaces(MemberStates, "_accept_alive")
def tags_of_suspect_lost(
    accept: Callable[..., None], self: MemberStates, now: float, known: Member | None, message: Alive, is_news: bool
) -> None:
    if known is not None and known.status is SwimStatus.SUSPECT:
        known = replace(known, meta=message.member.meta)  # so no update is reported
    accept(self, now, known, message, is_news)


old_news_believed = skip(HiddenMembers, "must_answer", False)

ENGINE_BUGS: dict[str, tuple[Plant, str, Sequence[str]]] = {
    "no probes": (no_probes, "dark-host", ("detection",)),
    "failed probes ignored": (failed_probes_ignored, "dark-host", ("detection",)),
    "suspicion never ends": (skip(MemberStates, "on_suspicion_timer"), "dark-host", ("detection",)),
    "suspicion ends too early": (suspicion_timeout_halved, "late-answers", ("accuracy",)),
    "suspicion never confirmed": (skip(Suspicion, "confirm"), "dark-host", ("detection",)),
    "no indirect pings": (skip(Prober, "send_indirect_pings", 0), "broken-link", ("accuracy",)),
    "no refutation": (skip(MemberStates, "refute"), "half-deaf", ("accuracy",)),
    "any alive message accepted": (any_alive_message_accepted, "old-claims", ("no-resurrection",)),
    "no push/pull": (skip(PushPullSync, "on_tick"), "udp-cut", ("delivery",)),
    "push/pull ignores left members": (push_pull_ignores_the_left, "missed-force-leave", ("left-stays-left",)),
    "no reconnects": (skip(Membership, "choose_failed"), "partition-heals", ("convergence",)),
    "only the first failed member reconnected": (only_first_failed_reconnected, "dead-then-split", ("convergence",)),
    "prunes forgotten": (skip(PrunedMembers, "add"), "zombie-after-prune", ("prune-removes-dead",)),
    "older leave intent accepted": (older_leave_intent_accepted, "late-intents", ("convergence",)),
    "equal leave intent accepted": (equal_leave_intent_accepted, "leave-twice", ("traffic-settles",)),
    "older join intent accepted": (older_join_intent_accepted, "late-join-intent", ("convergence",)),
    "event delivered twice": (event_delivered_twice, "udp-cut", ("delivery",)),
    "event lost": (event_lost, "tcp-cut", ("delivery",)),
    "new tags ignored": (new_tags_ignored, "changing-tags", ("goals-reached",)),
    "tags of a suspect lost": (tags_of_suspect_lost, "tags-under-suspicion", ("goals-reached",)),
    "new address never accepted": (skip(AddressChanges, "on_claim"), "replaced-pod", ("goals-reached",)),
}

"""The bugs with which the experiments are played again. Each is planted once the pool has formed."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from moot.gossip.address import Address
from moot.gossip.messages.swim import Dead
from moot.gossip.serf.core import Serf
from moot.gossip.serf.events import MemberChange
from moot.gossip.serf.members import MemberStatus, SerfMember
from moot.gossip.serf.membership import Membership
from moot.gossip.swim.events import JoinDone
from moot.gossip.swim.member_state import MemberStates
from tests.support.engine_bugs import Plant, replaces, skip


class Bug(NamedTuple):
    """`trigger` is a regular expression for the experiments that can show the bug."""

    name: str
    trigger: str
    plant: Plant
    breaks_removal: bool = False
    """Such a bug must fail a run, even if the member's return hides it. For any other, a remark is enough."""


@replaces(Serf, "join")
def pretend_to_join(_: object, self: Serf, now: float, addresses: Sequence[Address], replay: bool = False) -> object:
    ticket = self.swim.new_ticket()
    done = JoinDone(ticket, tuple((address, None) for address in addresses))
    self.swim.timers.set(0.001, lambda at: self._effects.notify(done))
    return ticket


def show_as(true: MemberStatus, shown: MemberStatus, shown_change: MemberChange) -> Plant:
    @replaces(Membership, "_change")
    def plant(
        apply: Callable[..., None], self: Membership, change: MemberChange, member: SerfMember, source: str = ""
    ) -> None:
        if member.status is true and member.name != self._name:
            change, member = shown_change, replace(member, status=shown)
        apply(self, change, member, source)

    return plant


@replaces(MemberStates, "apply_dead")
def believe_only_leaves(
    apply: Callable[..., None], self: MemberStates, now: float, dead: Dead, *more: object
) -> None:
    if dead.node == dead.source:
        apply(self, now, dead, *more)


def detect_nothing(patch: pytest.MonkeyPatch) -> None:
    skip(MemberStates, "apply_suspect")(patch)
    believe_only_leaves(patch)


def refuse_returns(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Membership, "holds_back", lambda self, now, record: self._removed_at(record.name) is not None)
    skip(Membership, "_on_return")(patch)


@replaces(Serf, "force_leave")
def ignore_removal(force_leave: Callable[..., object], self: Serf, now: float, name: str, prune: bool) -> object:
    return force_leave(self, now, "nobody", prune)


@replaces(Serf, "force_leave")
def never_prune(force_leave: Callable[..., object], self: Serf, now: float, name: str, prune: bool) -> object:
    return force_leave(self, now, name, False)


@replaces(Serf, "force_leave")
def remove_for_a_while(force_leave: Callable[..., object], self: Serf, now: float, name: str, prune: bool) -> object:
    """Five seconds later, the sender lists the member as failed again."""

    def restore(at: float) -> None:
        if member is not None:
            self.membership._change(MemberChange.FAILED, SerfMember(member.record, MemberStatus.FAILED, 10**6, at))

    member = self.member(name)
    self.swim.timers.set(5.0, restore)
    return force_leave(self, now, name, prune)


BUGS = [
    Bug("join does nothing", "join|add|start|move", pretend_to_join),
    Bug("leave shown as failed", "(?<!-)leave", show_as(MemberStatus.LEFT, MemberStatus.FAILED, MemberChange.FAILED)),
    # the checks accept any kind of gone by design, so only a goal can catch this one
    Bug(
        "crash shown as left",
        r"until \w+ failed",
        show_as(MemberStatus.FAILED, MemberStatus.LEFT, MemberChange.LEAVE),
    ),
    Bug("no detection", "kill|pause|cut|partition", detect_nothing),
    Bug("no reconnect", "heal|clear|resume", skip(Membership, "choose_failed")),
    Bug("left cannot return", "(leave|prune).*(start|move|join)", refuse_returns),
    Bug("removal does nothing", "force-leave|prune", ignore_removal, breaks_removal=True),
    Bug("prune only forces out", "prune", never_prune, breaks_removal=True),
    Bug("prune does not last", "prune", remove_for_a_while, breaks_removal=True),
]

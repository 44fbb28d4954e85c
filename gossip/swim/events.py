"""Events that Swim passes to the layer above."""

from collections.abc import Mapping
from typing import NewType, TypeAlias

from msgspec import Struct

from moot.gossip.address import Address, Transport
from moot.gossip.join_failure import FailureKind, JoinFailure
from moot.gossip.messages.member import Member

Ticket = NewType("Ticket", int)
"""Identifies a command or stream until it finishes. Tickets are unique within one protocol core."""


class Origin(Struct, frozen=True):
    """Where the message that caused an event came from. The `origin` of an event is None if no message caused it.

    `address` is the message's sender, which need not be the member that first made the claim. For a connection that
    the peer opened, the port is not the peer's gossip port.
    """

    address: Address
    transport: Transport


class MemberJoined(Struct, frozen=True):
    """A new member has appeared, or one that had died or left is alive again."""

    member: Member


class MemberUpdated(Struct, frozen=True):
    """The metadata or the versions of a live member changed."""

    member: Member
    before: Member


class MemberGone(Struct, frozen=True):
    """A member that was alive or suspect is now DEAD or LEFT, or a DEAD one has LEFT; see `member.status`."""

    member: Member
    source: str


class MemberSuspected(Struct, frozen=True):
    """A member is now suspect. It may still refute the suspicion."""

    member: Member
    source: str
    origin: Origin | None = None


class SuspicionLifted(Struct, frozen=True):
    """A member has refuted a suspicion."""

    member: Member
    origin: Origin | None = None


class SuspicionExpired(Struct, frozen=True):
    """Our suspicion timer expired, so we declare the member dead. `confirmed` is the number of confirmations."""

    member: Member
    confirmed: int


class MemberForgotten(Struct, frozen=True):
    """A member that had died or left was removed from the table."""

    member: Member


class Refutation(Struct, frozen=True):
    """We received a false claim about ourselves and refuted it with a new incarnation."""

    incarnation: int
    source: str


class ProbeFailed(Struct, frozen=True):
    """A member did not answer any ping: direct, indirect or over TCP."""

    member: Member
    nacks_expected: int
    nacks_received: int


class CrashProven(Struct, frozen=True):
    """Nothing listens at the member's address: its host has kept refusing both UDP and TCP."""

    member: Member


class Paused(Struct, frozen=True):
    """This process was paused, so its probes were discarded and suspicions extended."""

    seconds: float


class StreamPingOnly(Struct, frozen=True):
    """A member answers TCP pings but not UDP pings, which usually indicates a firewall problem."""

    member: Member


class NameConflict(Struct, frozen=True):
    """Members at two addresses answer to the same name. The table keeps the existing record."""

    known: Member
    received: Member


class MergeRefused(Struct, frozen=True):
    """A push/pull was not merged, because the versions are incompatible or the delegate refused it."""

    peer: Address
    reason: str
    kind: FailureKind


class PushPullFailed(Struct, frozen=True):
    """A push/pull other than a join failed."""

    peer: Address
    reason: str


class JoinDone(Struct, frozen=True):
    """A join has finished. `results` lists each address in the original order, with its failure or None."""

    ticket: Ticket
    results: tuple[tuple[Address, JoinFailure | None], ...]
    name_conflicts: Mapping[Address, Address] = {}
    """For each joined peer that lists the local member's name as live at another address, that address."""

    @property
    def has_joined(self) -> bool:
        """Whether the join succeeded at any address."""
        return any(failure is None for _, failure in self.results)


DetectorEvent: TypeAlias = (
    ProbeFailed | StreamPingOnly | CrashProven | MemberSuspected | SuspicionLifted | SuspicionExpired
)
"""The failure detector's findings about a live member."""

SwimEvent: TypeAlias = (
    MemberJoined
    | MemberUpdated
    | MemberGone
    | MemberForgotten
    | DetectorEvent
    | Refutation
    | Paused
    | NameConflict
    | MergeRefused
    | PushPullFailed
    | JoinDone
)
"""All events of Swim."""

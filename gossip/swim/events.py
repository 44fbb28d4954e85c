"""Events that Swim passes to the layer above."""

from msgspec import Struct

from moot.gossip.join_failure import FailureKind, JoinFailure
from moot.gossip.messages.member import Member
from moot.gossip.record import Address, Ticket


class ProtocolEvent(Struct, frozen=True):
    """Base class of the events of Swim and Serf."""


class MemberJoined(ProtocolEvent, frozen=True):
    """A new member has appeared, or one that had died or left is alive again."""

    member: Member


class MemberUpdated(ProtocolEvent, frozen=True):
    """The metadata of a live member changed."""

    member: Member
    before: Member


class MemberGone(ProtocolEvent, frozen=True):
    """A member that was alive or suspect is now DEAD or LEFT; see `member.status`."""

    member: Member
    source: str


class MemberSuspected(ProtocolEvent, frozen=True):
    """A member is now suspect. It may still refute the suspicion."""

    member: Member
    source: str


class SuspicionLifted(ProtocolEvent, frozen=True):
    """A member has refuted a suspicion."""

    member: Member


class SuspicionExpired(ProtocolEvent, frozen=True):
    """Our suspicion timer expired, so we declare the member dead. `confirmed` is the number of confirmations."""

    member: Member
    confirmed: int


class MemberForgotten(ProtocolEvent, frozen=True):
    """A member that had died or left was removed from the table."""

    member: Member


class Refutation(ProtocolEvent, frozen=True):
    """We received a false claim about ourselves and refuted it with a new incarnation."""

    incarnation: int
    source: str


class ProbeFailed(ProtocolEvent, frozen=True):
    """A member did not answer any ping: direct, indirect or over TCP."""

    member: Member
    nacks_expected: int
    nacks_received: int


class CrashProven(ProtocolEvent, frozen=True):
    """Nothing listens at the member's address: its host has kept refusing both UDP and TCP."""

    member: Member


class Paused(ProtocolEvent, frozen=True):
    """This process was paused, so its probes were discarded and suspicions extended."""

    seconds: float


class StreamPingOnly(ProtocolEvent, frozen=True):
    """A member answers TCP pings but not UDP pings, which usually indicates a firewall problem."""

    member: Member


class NameConflict(ProtocolEvent, frozen=True):
    """Members at two addresses answer to the same name. The table keeps the existing record."""

    known: Member
    received: Member


class MergeRefused(ProtocolEvent, frozen=True):
    """A push/pull was not merged, because the versions are incompatible or the delegate refused it."""

    peer: Address
    reason: str
    kind: FailureKind


class PushPullFailed(ProtocolEvent, frozen=True):
    """A push/pull other than a join failed."""

    peer: Address
    reason: str


class JoinDone(ProtocolEvent, frozen=True):
    """A join has finished. `results` lists each address in the original order, with its failure or None."""

    ticket: Ticket
    results: tuple[tuple[Address, JoinFailure | None], ...]

    @property
    def has_joined(self) -> bool:
        """Whether the join succeeded at any address."""
        return any(failure is None for _, failure in self.results)

"""Events that Swim passes to the layer above."""

from moot.gossip.record import Address, Ticket, frozen
from moot.gossip.swim.members import Member


class ProtocolEvent:
    """Base class of the events of Swim and Serf."""

    __slots__ = ()


@frozen
class MemberJoined(ProtocolEvent):
    """An unknown, dead or left member is now alive."""

    member: Member


@frozen
class MemberUpdated(ProtocolEvent):
    """The meta of an alive member changed."""

    member: Member
    before: Member


@frozen
class MemberGone(ProtocolEvent):
    """A member that was alive or suspect is now DEAD or LEFT; see `member.status`."""

    member: Member
    source: str


@frozen
class MemberSuspected(ProtocolEvent):
    """A member is now suspect. It may still refute."""

    member: Member
    source: str


@frozen
class SuspicionLifted(ProtocolEvent):
    """A suspect member refuted."""

    member: Member


@frozen
class SuspicionExpired(ProtocolEvent):
    """A suspicion timed out here, so we declare the member dead. `confirmed` is the number of confirmations."""

    member: Member
    confirmed: int


@frozen
class MemberForgotten(ProtocolEvent):
    """A dead or left member was removed from the table."""

    member: Member


@frozen
class Refutation(ProtocolEvent):
    """We received a false claim about ourselves and refuted it with a new incarnation."""

    incarnation: int
    source: str


@frozen
class ProbeFailed(ProtocolEvent):
    """A member answered neither direct nor indirect nor TCP pings."""

    member: Member
    nacks_expected: int
    nacks_received: int


@frozen
class CrashProven(ProtocolEvent):
    """The member's host reported twice, over UDP and TCP, that nothing listens at its address."""

    member: Member


@frozen
class Paused(ProtocolEvent):
    """This process was paused for `seconds`, so its probes were discarded and suspicions extended."""

    seconds: float


@frozen
class StreamPingOnly(ProtocolEvent):
    """A member answers TCP pings but not UDP pings: check its firewall."""

    member: Member


@frozen
class NameConflict(ProtocolEvent):
    """A name was announced at a second address. The table keeps `known`."""

    known: Member
    received: Member


@frozen
class MergeRefused(ProtocolEvent):
    """A push/pull was not merged: versions are incompatible, or the layer above refused."""

    peer: Address
    reason: str


@frozen
class PushPullFailed(ProtocolEvent):
    """A periodic push/pull failed."""

    peer: Address
    reason: str


@frozen
class JoinFinished(ProtocolEvent):
    """The end of a join. `results` has each address in the given order, with the error or None."""

    ticket: Ticket
    results: tuple[tuple[Address, str | None], ...]

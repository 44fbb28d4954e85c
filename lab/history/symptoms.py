"""Describes a violation as data: what was true of a subject, and what an observer claimed instead.

If moot-1 lists the running moot-3 as failed, the truth is RUNNING, the claim is FAILED, and the symptom's name is
`running-as-failed`.
"""

import enum
from typing import Final

from msgspec import Struct

from moot.lab.language.views import Status

TEMPORARILY: Final = "-temporarily"
"""The end of a finding's name if its symptom has soon gone away."""


class Truth(enum.StrEnum):
    """The actual state of a subject."""

    # of a member
    RUNNING = "running"
    PAUSED = "paused"
    UNREACHABLE = "unreachable"
    DEAD = "dead"
    LEFT = "left"
    PRUNED = "pruned"
    NONEXISTENT = "nonexistent"
    # of an event or a command
    SENT = "sent"
    # of a value, a keyring or traffic
    CONNECTED = "connected"
    """The observers reach each other, so they should agree."""
    IDLE = "idle"

    @property
    def predicate(self) -> str:
        """The end of a sentence about a member, such as `has left`."""
        special = {Truth.LEFT: "has left", Truth.PRUNED: "was pruned", Truth.NONEXISTENT: "never existed"}
        return special.get(self, f"is {self}")

    @property
    def past_predicate(self) -> str:
        """Like `predicate`, in the past tense: `had left`."""
        special = {Truth.LEFT: "had left", Truth.PRUNED: "had been pruned", Truth.NONEXISTENT: "never existed"}
        return special.get(self, f"was {self}")


class Claim(enum.StrEnum):
    """An observer's statement or behaviour."""

    # in a member list
    ALIVE = "alive"
    SUSPECT = "suspect"
    LEAVING = "leaving"
    LEFT = "left"
    FAILED = "failed"
    UNLISTED = "unlisted"
    OLD_ADDRESS = "old-address"
    """The member is listed as alive, but at an address that it has left."""
    WRONG_ADDRESS = "wrong-address"
    """The member is listed as alive, but at an address that it never had."""
    STALE_TAGS = "stale-tags"
    """The member is listed as alive, but with other tags than in its own list."""
    STALE_VERSIONS = "stale-versions"
    """The same for its protocol versions."""
    OLDER = "older"
    """An incarnation or a Lamport time has decreased."""
    # in a value or a keyring
    NAMED = "named"
    """The value names this member, for example as the leader."""
    EMPTY = "empty"
    DIFFERENT = "different"
    # of an event, a request or a process
    MISSING = "missing"
    UNREADABLE = "unreadable"
    LATE = "late"
    REPEATED = "repeated"
    EXITED = "exited"
    BUSY = "busy"

    @classmethod
    def of(cls, status: Status) -> Claim:
        """The claim of a view that gives a member this status."""
        return cls.UNLISTED if status is Status.NONE else cls(status.value)

    def sentence(self, observers: str, subject: str, *, plural: bool = False, past: bool = False) -> str:
        """A sentence about a member, such as `moot-1 lists moot-3 as failed`."""
        if subject == observers:
            subject = "itself"
        ending = "ed" if past else "" if plural else "s"
        if self is Claim.UNLISTED:
            return f"{observers} {'did' if past else 'do' if plural else 'does'} not list {subject}"
        if self is Claim.SUSPECT:
            return f"{observers} suspect{ending} {subject}"
        if self is Claim.OLD_ADDRESS:
            return f"{observers} list{ending} {subject} at an old address"
        if self is Claim.WRONG_ADDRESS:
            return f"{observers} list{ending} {subject} at a wrong address"
        if self in STALE_CLAIMS:
            return f"{observers} list{ending} {subject} with {self.replace('-', ' ')}"
        return f"{observers} list{ending} {subject} as {self}"


STALE_CLAIMS: Final = (Claim.STALE_TAGS, Claim.STALE_VERSIONS)


class Symptom(Struct, frozen=True):
    """`observer` is a member, or empty if the lab itself has seen the problem.

    `subject` is a member, or else the name of a value, an event or a command.
    """

    observer: str
    subject: str
    truth: Truth
    claim: Claim

    @property
    def name(self) -> str:
        """A name for all symptoms of this kind, such as `running-as-leaving`."""
        return f"{self.truth}-as-{self.claim}"


class Obstacle(Struct, frozen=True):
    """A reason why a goal is not reached, as a sentence and as data."""

    text: str
    symptom: Symptom
    advice: str = ""
    """A suggestion for a wait that times out. Lines of progress leave this out."""

    def __str__(self) -> str:
        return f"{self.text}; {self.advice}" if self.advice else self.text

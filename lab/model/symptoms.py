"""A violation as data: what was true of a subject, and what an observer claimed instead."""

import enum

from msgspec import Struct


class Truth(enum.StrEnum):
    """What the lab knows about a subject."""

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


class Claim(enum.StrEnum):
    """What an observer showed or did."""

    # in a member list
    ALIVE = "alive"
    SUSPECT = "suspect"
    LEAVING = "leaving"
    LEFT = "left"
    FAILED = "failed"
    UNLISTED = "unlisted"
    OLD_ADDRESS = "old-address"
    """The member is listed as alive, but at an address that it has left."""
    OLDER = "older"
    """An incarnation or a Lamport time has decreased."""
    # in a value or a keyring
    NAMED = "named"
    """The value names this member, for example as the leader."""
    EMPTY = "empty"
    DIFFERENT = "different"
    # of an event, a request or a process
    MISSING = "missing"
    LATE = "late"
    REPEATED = "repeated"
    EXITED = "exited"
    BUSY = "busy"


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

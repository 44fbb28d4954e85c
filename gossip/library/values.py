"""The immutable values that a member passes to its program."""

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NoReturn

from moot.common.text import join_host_port
from moot.gossip.messages import serf


class _Name(enum.StrEnum):
    def __repr__(self) -> str:
        return f"{type(self).__name__}.{self.name}"


class Status(_Name):
    """The status of a member. Each value is also a string, so `member.status == "alive"` works."""

    ALIVE = "alive"
    """The member responds, or has been silent for only a few seconds."""
    LEAVING = "leaving"
    """The member has announced that it is leaving."""
    LEFT = "left"
    """The member has left, or was marked as left with `force_leave`."""
    FAILED = "failed"
    """The member stopped responding without leaving. It may have crashed, or be cut off."""


class Change(_Name):
    """The kind of a `MemberEvent`. Each value is also a string."""

    JOINED = "joined"
    """The member is new or has come back, and is now alive."""
    UPDATED = "updated"
    """Its tags or its address changed, and its status did not."""
    LEAVING = "leaving"
    """Its status is now `leaving`. Some members skip this step, and go straight to `left`."""
    LEFT = "left"
    """Its status is now `left`."""
    FAILED = "failed"
    """Its status is now `failed`."""
    REMOVED = "removed"
    """It is no longer listed, because it was pruned or has been gone for a day. It was not alive before."""


class Tags(dict[str, str]):
    """A read-only dict. Unlike a mapping proxy, it can be hashed, pickled and encoded as JSON."""

    def _refuse(self, *_args: object, **_kwargs: object) -> NoReturn:
        raise TypeError("tags are read-only; use set_tags to change your own")

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _refuse

    def __hash__(self) -> int:  # type: ignore[override]  # a dict has no hash, because it can change
        return hash(frozenset(self.items()))

    def __reduce__(self) -> tuple[type[Tags], tuple[dict[str, str]]]:
        return Tags, (dict(self),)


@dataclass(frozen=True, slots=True)
class Member:
    """A member of the pool, as the local member saw it at one moment."""

    name: str
    """Its name, which is unique in the pool."""
    host: str
    """The IP address that it advertises."""
    port: int
    """Its gossip port. To publish the port of your own service, use a tag."""
    status: Status
    """Whether it is alive, is leaving, has left or has failed."""
    tags: Mapping[str, str]
    """Its tags, as a read-only dict."""

    @property
    def address(self) -> str:
        """Its gossip address as `host:port`, which `join` accepts."""
        return join_host_port(self.host, self.port)


@dataclass(frozen=True, slots=True)
class MemberEvent:
    """A change to the member list, from `watch()`."""

    change: Change
    """The kind of change."""
    member: Member
    """The member after the change, or its last state if it was removed."""


@dataclass(frozen=True, slots=True)
class UserEvent:
    """An event that a member has sent to the whole pool, from `events()`. The protocol does not name its sender."""

    name: str
    """The name that the sender chose."""
    payload: bytes
    """The data, which may be empty."""
    ltime: int
    """Its Lamport time, which is higher than that of every event that the sender had seen."""


@dataclass(frozen=True, slots=True)
class EventsLost:
    """Takes the place of user events that were dropped because the program read `events()` too slowly."""

    count: int
    """How many events were dropped."""


@dataclass(frozen=True, slots=True)
class Query:
    """A question from a member, from `queries()`. Pass it to `respond` to answer it."""

    name: str
    """The name that the sender chose."""
    payload: bytes
    """The data, which may be empty."""
    sender: str
    """The name of the member that asks."""
    deadline: float = field(repr=False)
    """When the query expires, in seconds on the clock of `time.monotonic()`."""
    _message: serf.Query = field(repr=False, compare=False)

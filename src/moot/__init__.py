"""moot: a gossip-pool agent that speaks memberlist and Serf, serves Nomad's agent API, and includes a chaos lab.

This module exports everything that a program needs to be a member of a pool. Start with `member`:

    async with moot.member("api-1", join=["10.0.0.1"]) as me:
        async for event in me.watch():
            print(event.change, event.member.name)
"""

from importlib import import_module
from typing import TYPE_CHECKING

__version__ = "0.16.0"
__all__ = [  # noqa: RUF022  # in the order of the reference
    "member",
    "Membership",
    "AsyncHandle",
    "BlockingHandle",
    "AsyncStream",
    "BlockingStream",
    "Member",
    "Status",
    "MemberEvent",
    "Change",
    "UserEvent",
    "EventsLost",
    "Query",
    "MootError",
    "ConfigError",
    "JoinFailed",
    "JoinRefused",
    "NameTaken",
    "CommandError",
    "MessageTooLarge",
    "TooManyEvents",
    "NotRunning",
]

if TYPE_CHECKING:
    from moot.common.errors import ConfigError, MootError
    from moot.gossip.errors import (
        CommandError,
        JoinFailed,
        JoinRefused,
        MessageTooLarge,
        NameTaken,
        NotRunning,
        TooManyEvents,
    )
    from moot.gossip.library.handles import AsyncHandle, BlockingHandle
    from moot.gossip.library.membership import Membership, member
    from moot.gossip.library.streams import AsyncStream, BlockingStream
    from moot.gossip.library.values import Change, EventsLost, Member, MemberEvent, Query, Status, UserEvent
else:  # hidden from type checkers, which would otherwise accept any misspelled name
    _MODULES = (
        "common.errors",
        "gossip.errors",
        "gossip.library.values",
        "gossip.library.streams",
        "gossip.library.handles",
        "gossip.library.membership",
    )
    """The modules that define the names, from the cheapest to import to the most expensive."""

    def __getattr__(name: str) -> object:
        """Import the exported names lazily, because every command imports this package."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        modules = (import_module(f"moot.{module}") for module in _MODULES)
        globals()[name] = next(getattr(module, name) for module in modules if hasattr(module, name))
        return globals()[name]

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})

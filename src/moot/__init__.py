"""moot: a gossip-pool agent that speaks memberlist and Serf, serves Nomad's agent API, and includes a chaos lab."""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from moot.gossip.net.program import member as member

__version__ = "0.1.0"


def __getattr__(name: str) -> Any:
    """Import `moot.member` lazily, so that importing the package does not load trio."""
    if name == "member":
        from moot.gossip.net.program import member

        return member
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

"""Starts members for tests."""

from collections.abc import Iterable
from typing import Any

import pytest

import moot
from tests.support.processes import TIMEOUT, any_host

both_libraries = pytest.mark.parametrize("library", ["asyncio", "trio"])


def local_member(name: str, *peers: moot.AsyncHandle | moot.BlockingHandle, **options: Any) -> moot.Membership:
    """A member that joins `peers`, and listens on a free port."""
    defaults = {"join": [peer.address for peer in peers], "bind": any_host(), "port": 0}
    return moot.member(name, **{**defaults, **options})


def read_until(stream: moot.BlockingStream[moot.MemberEvent], change: str, name: str) -> list[moot.MemberEvent]:
    """The events of a stream, up to and including a certain change."""
    events = [stream.next(TIMEOUT)]
    while (events[-1].change, events[-1].member.name) != (change, name):
        events.append(stream.next(TIMEOUT))
    return events


def names(members: Iterable[moot.Member]) -> list[str]:
    return [member.name for member in members]

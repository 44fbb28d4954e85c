"""Starts moot agents from a list of each other, instead of joins.

Each process sends its own record to the supervisor, because only the agent knows all its tags. Once the supervisor
has those of a whole pool, it sends the list to each process, which adds the members to its node.
"""

import contextlib
import time
from collections.abc import Sequence
from typing import Final

import trio

from moot.gossip.messages.member import Member
from moot.gossip.net.node import Node
from moot.gossip.serf.core import Serf
from moot.gossip.swim.events import MemberJoined
from moot.lab.cluster.lines import decode_line, encode_line
from moot.lab.history.observer import metadata_of
from moot.lab.history.records import Introduced
from moot.lab.programs.program import Report

OWN_RECORD: Final = b"member "
"""The prefix of the line in which a process sends its record."""


def record_of_list(members: Sequence[Member]) -> Introduced:
    addresses = {member.name: str(member.address) for member in members}
    return Introduced(time.monotonic(), addresses, {member.name: metadata_of(member) for member in members})


# in the supervisor


class Introduction:
    """The list of one pool with `size` members."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._members: list[Member] = []
        self._encoded = b""
        self._complete = trio.Event()
        self._confirmed = 0

    async def exchange(self, line: bytes, stream: trio.SocketStream) -> None:
        """Take a process's own record, and answer with the list once that is complete."""
        self._members.append(decode_line(line.removeprefix(OWN_RECORD), Member))
        if len(self._members) == self._size:
            self._members.sort(key=lambda member: member.address)
            self._encoded = encode_line(self._members)
            self._complete.set()
        await self._complete.wait()
        with contextlib.suppress(trio.BrokenResourceError):  # the process has exited
            await stream.send_all(self._encoded)

    def confirm(self, report: Report) -> None:
        """Note that a process has added the members. After the last one, report that they list each other."""
        self._confirmed += 1
        if self._confirmed == self._size:
            report(record_of_list(self._members))


# in an agent's process


def own_record(node: Node) -> bytes:
    """The line for `Introduction.exchange`, without a line break."""
    return OWN_RECORD + encode_line(node.serf.swim.me).rstrip()


async def receive_list(stream: trio.SocketStream) -> list[Member]:
    """Raises EndOfChannel if the supervisor has exited."""
    line = bytearray()
    while not line.endswith(b"\n"):
        if not (data := await stream.receive_some()):
            raise trio.EndOfChannel
        line += data
    return decode_line(bytes(line), list[Member])


def add_members(now: float, serf: Serf, members: Sequence[Member]) -> None:
    """Make a new member list the others, with the usual events but without gossip."""
    serf.assume_joined()
    swim = serf.swim
    swim.gossip.validation.assume_valid(frozenset(member.address.ip for member in members))
    swim.gossip.withdraw(now, swim.name)
    for member in members:
        if member.name != swim.name:
            swim.members.put(now, member)
            swim.delegate.on_event(now, MemberJoined(member))

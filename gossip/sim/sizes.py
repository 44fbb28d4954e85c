"""The size of messages in bytes, for counting simulated traffic.

Encoding each push/pull only to measure it would make the cost of a run grow with the square of the pool's size. But
simulated members share most pages of their tables, so each page needs to be measured only once.
"""

from collections.abc import Callable
from typing import Final

from msgpack import Packer
from msgspec.structs import replace

from moot.gossip.messages.member import Member, is_versioned
from moot.gossip.messages.serf import SerfPushPull
from moot.gossip.messages.swim import Message, PushPull
from moot.gossip.serf.members import LamportTimes, SerfMember
from moot.gossip.swim.members import Pages, TableSnapshot
from moot.gossip.wire.codec import encode_member, encode_push_pull_header, size_of
from moot.gossip.wire.pack import pack
from moot.gossip.wire.serf_codec import encode_serf

PAGES_MAX: Final = 16_384
"""How many pages to remember. At this limit, all are forgotten."""


class TableSizes[T]:
    """Adds up `size_of_row` for the rows of a table."""

    def __init__(self, size_of_row: Callable[[T], int]) -> None:
        self._size_of_row = size_of_row
        self._known: dict[int, tuple[object, int]] = {}
        """Pages and their sizes, by `id`. Keeping the page ensures that no other one gets the same `id`."""

    def total(self, rows: Pages[T]) -> int:
        if len(self._known) > PAGES_MAX:
            self._known.clear()
        total = 0
        for page in rows.pages:
            if id(page) not in self._known:
                self._known[id(page)] = page, sum(self._size_of_row(row) for row in page if row is not None)
            total += self._known[id(page)][1]
        return total


class MessageSizes:
    """Gives the same results as `codec.size_of`."""

    def __init__(self) -> None:
        self._members = TableSizes(_member_size)
        self._ltimes = TableSizes(_ltime_size)

    def of(self, message: Message) -> int:
        match message:
            case PushPull(_, TableSnapshot() as table, SerfPushPull(status_ltimes=LamportTimes() as ltimes) as state):
                without_ltimes = len(encode_serf(replace(state, status_ltimes={}))) - len(pack({}))
                map_header = Packer().pack_map_header(len(ltimes))
                state_size = without_ltimes + len(map_header) + self._ltimes.total(ltimes.rows)
                header = encode_push_pull_header(message, state_size)
                return len(header) + self._members.total(table.rows) + state_size
            case _:
                return size_of(message)


def _member_size(member: Member) -> int:
    return len(encode_member(member)) if is_versioned(member) else 0


def _ltime_size(member: SerfMember) -> int:
    return len(pack(member.name)) + len(pack(member.ltime))

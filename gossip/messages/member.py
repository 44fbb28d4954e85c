"""The record of a member, as alive messages and push/pulls carry it."""

import enum

from msgspec import Struct

from moot.gossip.address import Address


class SwimStatus(enum.IntEnum):
    """The states of a member in memberlist. The values are the ones sent in push/pull messages."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


VERSIONS = bytes((1, 5, 2, 2, 5, 5))
"""Default versions: memberlist's minimum, maximum and current protocol, then the same for the delegate."""


class Member(Struct, frozen=True):
    """A member as one node sees it. Immutable, so that tables can share it.

    `name` is decoded as UTF-8 with surrogateescape, so that any name encodes to the same bytes again. `meta` is at
    most 512 bytes (Serf stores its tags there). `versions` is normally six bytes, laid out like `VERSIONS`; a
    received value of any other length is kept as is.
    """

    name: str
    address: Address
    incarnation: int
    status: SwimStatus
    meta: bytes = b""
    versions: bytes = VERSIONS

    @property
    def is_live(self) -> bool:
        """Whether the member is alive or suspect."""
        return self.status < SwimStatus.DEAD

    @property
    def protocol_max(self) -> int:
        """Highest memberlist protocol that the member understands; 0 if it announced no versions.

        TCP pings need version 3, nacks version 4, and checksums version 5.
        """
        return self.versions[1] if len(self.versions) > 1 else 0


def is_update(before: Member, after: Member) -> bool:
    """Whether a member's metadata or versions have changed.

    Deviation: memberlist reports only new metadata, so Serf lists a member's old versions after a quick restart.
    """
    return before.meta != after.meta or before.versions != after.versions


def is_versioned(member: Member) -> bool:
    """Whether the member has all six protocol version numbers. Only such members take part in push/pulls.

    Deviation: memberlist sends all members and reads a missing version as 0, which makes the merge fail. A single
    datagram that announces a member without versions can thus break every push/pull in the pool.
    """
    return len(member.versions) >= len(VERSIONS)

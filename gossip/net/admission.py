"""Decides whether a join is safe, before the peer learns anything about this member.

Deviation: memberlist begins a join by sending its own state, which the peer merges at once. moot first *previews* the
peer's pool with a push/pull that lists no members. The peer replies with its table, and has nothing to merge.
"""

import socket
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from moot.gossip.errors import CryptoError, StreamDropped, StreamError
from moot.gossip.net.streams import Streams
from moot.gossip.record import Address
from moot.gossip.serf.members import decode_tags
from moot.gossip.serf.pools import NOMAD_LABEL, PoolKind, is_nomad_server
from moot.gossip.swim.core import Swim
from moot.gossip.swim.members import Member
from moot.gossip.swim.messages import PushPull, Refusal, StreamMessage

PREVIEW: Final = PushPull(join=False, members=())
NOMAD_HTTP_PORT: Final = 4646


class Admission:
    """Checks the joins of one node, in both directions. `label` is the label that the node sends."""

    def __init__(self, swim: Swim, streams: Streams, pool: PoolKind, label: bytes) -> None:
        self._swim = swim
        self._streams = streams
        self._pool = pool
        self._label = label

    async def join(self, peer: Address, request: PushPull, within: float) -> StreamMessage:
        """Send a join request if that is safe, and return the reply. Otherwise return a Refusal.

        `within` is the timeout for each step, in seconds. Raises StreamError.
        """
        if reason := self._loopback_conflict([peer]):
            return Refusal(reason)
        try:
            preview = await self._streams.request(peer, PREVIEW, within)
        except StreamDropped:
            if reason := await self._identify(peer, within):
                return Refusal(reason)
            raise
        if not isinstance(preview, PushPull):
            reason = await self._identify(peer, within)
            return Refusal(reason) if reason else preview
        if reason := self.danger(preview.members) or self._swim.push_pulls.conflict(preview.members, is_join=True):
            return Refusal(reason)
        return await self._streams.request(peer, request, within)

    def danger(self, members: Collection[Member]) -> str | None:
        """The reason why this node would harm a pool with these members, or None."""
        if not self._label and (reason := _real_nomad(members)):
            return reason
        return self._loopback_conflict([member.address for member in members if member.is_live])

    def _loopback_conflict(self, addresses: Collection[Address]) -> str | None:
        """The reason why members at these addresses would contact their own host instead of this node, or None."""
        me = self._swim.me
        if not me.address.is_loopback:
            return None
        for address in addresses:
            if not is_this_host(address):
                return (
                    f"{me.name} advertises the loopback address {me.address.host}, which {address.host} cannot reach"
                    " from another host; bind it to an address that the pool can reach (--bind, or `bind` in Python)"
                )
        return None

    async def _identify(self, peer: Address, within: float) -> str | None:
        """Explain why a peer rejected our preview, if it accepts one with the other common label."""
        label = b"" if self._label else NOMAD_LABEL.encode()
        try:
            preview = await self._streams.request(peer, PREVIEW, within, label=label)
        except StreamError as error:
            if self._pool == "nomad" and isinstance(error.__cause__, CryptoError):
                return (
                    "the peer has no label and does not share this agent's key, so it may be real Nomad, which moot"
                    f" never joins. {_safe_commands(peer)}. To join Serf or Consul, use a serf pool and their key"
                )
            return None
        if not isinstance(preview, PushPull):
            return None
        if not label and (reason := _real_nomad(preview.members)):
            return reason
        theirs = f"the label {NOMAD_LABEL}" if label else "no label"
        return self._swim.push_pulls.conflict(preview.members, is_join=True) or f"the peer's pool has {theirs}"


def _real_nomad(unlabelled: Collection[Member]) -> str | None:
    """An explanation if a pool without a label has Nomad servers. These are real, because moot's have a label."""
    for member in unlabelled:
        if member.is_live and is_nomad_server(decode_tags(member.meta)):
            return (
                f"{member.name} is a real Nomad server, and moot never joins real Nomad, because that can take the"
                f" cluster down. {_safe_commands(member.address)}"
            )
    return None


def _safe_commands(server: Address) -> str:
    api = Address(server.ip, NOMAD_HTTP_PORT)
    return f"To look at the cluster safely, run `moot members`, `moot why` or `moot ui` with --address {api}"


def is_this_host(address: Address) -> bool:
    """Whether an IP address belongs to this host. Sends nothing."""
    if address.is_loopback or not any(address.plain.ip):
        return True
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    # connecting a UDP socket only looks up the route, whose source is the destination itself if that is local
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((address.host, address.port))
        return bool(probe.getsockname()[0] == address.host)
    return False

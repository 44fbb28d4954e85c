"""Decides whether a join is safe, before the peer learns anything about this member.

The protocol core refuses pools that it cannot merge with: those with other protocol versions, or with members that
its guard does not admit. This module adds the refusals that prevent harm to the other pool, which depend on labels
and on this host's addresses.

Deviation: memberlist begins a join by sending its own state, which the peer merges at once. moot first *previews* the
peer's pool with a push/pull that lists no members. The peer replies with its table, and has nothing to merge.
"""

from collections.abc import Collection, Iterable
from typing import Final

from moot.gossip.errors import CryptoError, StreamDropped, StreamError
from moot.gossip.net.interfaces import is_this_host
from moot.gossip.net.streams import Streams
from moot.gossip.record import Address
from moot.gossip.serf.members import decode_tags
from moot.gossip.serf.pools import NOMAD_LABEL, PoolKind, is_consul_agent, is_nomad_server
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
        self._has_label = bool(label)

    async def join(self, peer: Address, request: PushPull, within: float) -> StreamMessage:
        """Send a join request if that is safe, and return the reply. Otherwise return a Refusal.

        `within` is the timeout for each step, in seconds. Raises StreamError.
        """
        if reason := self._loopback_conflict([peer]):
            if self._pool == "nomad":  # without connecting, we cannot tell
                reason += f". If the peer is real Nomad, moot never joins it at any address. {_safe_commands(peer)}"
            return Refusal(reason)
        try:
            preview = await self._streams.request(peer, PREVIEW, within)
        except StreamDropped:  # memberlist closes a stream with another label, and gives no reason
            if reason := await self._explain_rejection(peer, within):
                return Refusal(reason)
            raise
        if not isinstance(preview, PushPull):
            reason = await self._explain_rejection(peer, within)
            return Refusal(reason) if reason else preview
        if reason := self.harm(peer, preview.members) or self._core_conflict(preview):
            return Refusal(reason)
        return await self._streams.request(peer, request, within)

    def harm(self, peer: Address, members: Collection[Member]) -> str | None:
        """The reason why merging would harm the peer's pool, which has these members, or None."""
        if not self._has_label and (reason := _real_nomad(peer, members)):
            return reason
        if reason := self._consul_namesake(members):
            return reason
        return self._loopback_conflict([member.address for member in members if member.is_live])

    def _core_conflict(self, preview: PushPull) -> str | None:
        return self._swim.push_pulls.conflict(preview.members, is_join=True)

    def _consul_namesake(self, members: Collection[Member]) -> str | None:
        """Consul would take this node for its own agent of the same name, and lock that agent out."""
        for member in members:
            if member.name == self._swim.name:
                tags = decode_tags(member.meta)
                if is_consul_agent(tags) and "vsn" in tags:  # a role alone may be ours, from before a restart
                    return f"the name {member.name} belongs to a Consul agent in that pool; choose another name"
        return None

    def _loopback_conflict(self, addresses: Collection[Address]) -> str | None:
        """The reason why members at these addresses would contact their own host instead of our pool, or None."""
        local = self._loopback_member()
        if local is None:
            return None
        remote = _first_on_other_host(addresses)
        if remote is None:
            return None
        return (
            f"{local.name} advertises the loopback address {local.address.host}, which {remote.host} cannot reach"
            " from another host; bind it to an address that the pool can reach (--bind, or `bind` in Python)"
        )

    def _loopback_member(self) -> Member | None:
        """A member that keeps our pool on this host: this node, or another one if the pool has no other hosts yet."""
        if self._swim.me.address.is_loopback:
            return self._swim.me
        if _first_on_other_host(member.address for member in self._swim.members if member.is_live):
            return None
        return next((member for member in self._swim.members if member.is_live and member.address.is_loopback), None)

    async def _explain_rejection(self, peer: Address, within: float) -> str | None:
        """Find out what kind of pool has rejected our preview. Returns None if that remains unknown.

        Real Nomad, Serf and Consul have no label, and moot's nomad pools usually have the default one. A node with a
        label therefore previews again without it, and a node without a label tries the default.
        """
        other_label = b"" if self._has_label else NOMAD_LABEL.encode()
        try:
            preview = await self._streams.request(peer, PREVIEW, within, label=other_label)
        except StreamError as error:
            if self._pool == "nomad" and isinstance(error.__cause__, CryptoError):
                return (
                    "the peer has neither this agent's label nor its key, so it may be real Nomad, which moot never"
                    f" joins. {_safe_commands(peer)}. To join another pool, check --pool, --label and the key"
                )
            return None
        if not isinstance(preview, PushPull):
            return None
        if other_label:
            return self._core_conflict(preview) or f"the peer's pool has the label {NOMAD_LABEL}"
        return _real_nomad(peer, preview.members) or self._core_conflict(preview) or "the peer's pool has no label"


def _real_nomad(peer: Address, unlabelled: Collection[Member]) -> str | None:
    """An explanation if a pool without a label has Nomad servers. These are real, because moot's have a label."""
    servers = [member for member in unlabelled if member.is_live and is_nomad_server(decode_tags(member.meta))]
    if not servers:
        return None
    server = next((member for member in servers if member.address.host == peer.host), servers[0])
    return (
        f"{server.name} is a real Nomad server, and moot never joins real Nomad, because that can take the cluster"
        f" down. {_safe_commands(server.address)}"
    )


def _safe_commands(server: Address) -> str:
    api = Address(server.ip, NOMAD_HTTP_PORT)
    return f"To look at the cluster safely, run `moot members`, `moot why` or `moot ui` with --address {api}"


def _first_on_other_host(addresses: Iterable[Address]) -> Address | None:
    """The first address that belongs to another host. Each IP is checked once, because a check opens a socket."""
    local: set[bytes] = set()
    for address in addresses:
        if address.ip not in local and not is_this_host(address):
            return address
        local.add(address.ip)
    return None

"""Decides whether a join is safe, before the peer learns anything about this member.

The protocol core refuses pools that it cannot merge with: those with other protocol versions, or with members that
its guard does not admit. This module adds the refusals that prevent harm to the other pool, which depend on labels
and on this host's addresses.

Deviation: memberlist begins a join by sending its own state, which the peer merges at once. moot first *previews* the
peer's pool with a push/pull that lists no members. The peer replies with its table, and has nothing to merge.

This module performs no I/O. A driver runs an `Exchange` for each stream that the core opens, and calls
`check_request` for each incoming one.
"""

from collections.abc import Callable, Collection, Generator, Iterable
from typing import Final, NamedTuple, cast

from moot.gossip.address import Address
from moot.gossip.join_failure import FailureKind, JoinFailure, Refusal
from moot.gossip.messages.member import Member
from moot.gossip.messages.swim import PushPull, StreamMessage, StreamResult
from moot.gossip.serf.members import decode_tags
from moot.gossip.serf.pools import NOMAD_LABEL, PoolKind, is_consul_agent, is_nomad_server
from moot.gossip.swim.core import Swim

PREVIEW: Final = PushPull(join=False, members=())
NOMAD_HTTP_PORT: Final = 4646


class Request(NamedTuple):
    """A message for the driver to send to the peer, on a new connection that has this label."""

    message: StreamMessage
    label: bytes


type Steps = Generator[Request, StreamResult, StreamResult]
"""Yields requests, receives the result of each, and returns the result for the core."""


class Exchange:
    """The requests that it takes to send one message of the core. A join takes several.

    Both methods return the next request to send, or else the result for the core's `on_stream_end`.
    """

    def __init__(self, steps: Steps) -> None:
        self._steps = steps

    def begin(self) -> Request | StreamResult:
        try:
            return next(self._steps)
        except StopIteration as end:
            return cast(StreamResult, end.value)

    def advance(self, result: StreamResult) -> Request | StreamResult:
        """Continue with the result of the previous request."""
        try:
            return self._steps.send(result)
        except StopIteration as end:
            return cast(StreamResult, end.value)


class Admission:
    """Checks the joins of one member, in both directions.

    `label` is the label that the member sends. `is_this_host` tells whether an address belongs to its host.
    """

    def __init__(self, swim: Swim, pool: PoolKind, label: bytes, is_this_host: Callable[[Address], bool]) -> None:
        self._swim = swim
        self._pool = pool
        self._label = label
        self._is_this_host = is_this_host

    def exchange(self, peer: Address, message: StreamMessage) -> Exchange:
        """Prepare to send a message of the core. If it is a join that is not safe, the result is a Refusal."""
        if isinstance(message, PushPull) and message.join:
            return Exchange(self._join(peer, message))
        return Exchange(self._send(message))

    def check_request(self, peer: Address, message: StreamMessage) -> Refusal | None:
        """The reason to keep an incoming message from the core, or None."""
        if isinstance(message, PushPull) and message.join:
            return self._harm(peer, message.members)
        return None

    def _send(self, message: StreamMessage) -> Steps:
        return (yield Request(message, self._label))

    def _join(self, peer: Address, request: PushPull) -> Steps:
        if refusal := self._loopback_conflict([peer]):
            return refusal
        preview = yield Request(PREVIEW, self._label)
        if isinstance(preview, PushPull):
            if refusal := self._harm(peer, preview.members) or self._core_conflict(preview):
                return refusal
            return (yield Request(request, self._label))
        if isinstance(preview, JoinFailure) and preview.kind is not FailureKind.DROPPED:
            return preview
        # The peer has rejected the preview, perhaps for its label. Real Nomad, Serf and Consul have no label, and
        # moot's nomad pools usually have the default one.
        other_label = b"" if self._label else NOMAD_LABEL.encode()
        second_preview = yield Request(PREVIEW, other_label)
        return self._explain_rejection(peer, second_preview) or preview

    def _explain_rejection(self, peer: Address, preview: StreamResult) -> Refusal | None:
        """Tell from the preview with the other label what kind of pool this is. None if that remains unknown."""
        if isinstance(preview, JoinFailure) and preview.is_about_keys and self._pool == "nomad":
            return Refusal(
                FailureKind.REAL_NOMAD,
                "the peer has neither this agent's label nor its key, so it may be real Nomad, which moot never"
                f" joins. {_safe_commands(peer)}. To join another pool, check --pool, --label and the key",
            )
        if not isinstance(preview, PushPull):
            return None
        if not self._label:
            labelled = Refusal(FailureKind.LABEL, f"the peer's pool has the label {NOMAD_LABEL}")
            return self._core_conflict(preview) or labelled
        unlabelled = Refusal(FailureKind.LABEL, "the peer's pool has no label")
        return _real_nomad(peer, preview.members) or self._core_conflict(preview) or unlabelled

    def _harm(self, peer: Address, members: Collection[Member]) -> Refusal | None:
        """The reason why merging would harm the peer's pool, which has these members, or None."""
        if not self._label and (refusal := _real_nomad(peer, members)):
            return refusal
        if refusal := self._consul_namesake(members):
            return refusal
        return self._loopback_conflict(member.address for member in members if member.is_live)

    def _core_conflict(self, preview: PushPull) -> Refusal | None:
        return self._swim.push_pulls.conflict(preview.members, is_join=True)

    def _consul_namesake(self, members: Collection[Member]) -> Refusal | None:
        """Consul would take this node for its own agent of the same name, and lock that agent out."""
        for member in members:
            if member.name == self._swim.name and is_consul_agent(decode_tags(member.meta)):
                detail = f"the name {member.name} belongs to a Consul agent in that pool; choose another name"
                return Refusal(FailureKind.CONSUL, detail)
        return None

    def _loopback_conflict(self, addresses: Iterable[Address]) -> Refusal | None:
        """The reason why members at these addresses would contact their own host instead of our pool, or None."""
        local = self._loopback_member()
        if local is None:
            return None
        remote = self._first_on_other_host(addresses)
        if remote is None:
            return None
        return Refusal(
            FailureKind.LOOPBACK,
            f"{local.name} advertises the loopback address {local.address.host}, which {remote.host} cannot reach"
            " from another host; bind it to an address that the pool can reach (--bind, or `bind` in Python)",
        )

    def _loopback_member(self) -> Member | None:
        """A member that keeps our pool on this host: this node, or another one if the pool has no other hosts yet."""
        if self._swim.me.address.is_loopback:
            return self._swim.me
        if self._first_on_other_host(member.address for member in self._swim.members if member.is_live):
            return None
        return next((member for member in self._swim.members if member.is_live and member.address.is_loopback), None)

    def _first_on_other_host(self, addresses: Iterable[Address]) -> Address | None:
        """The first address that belongs to another host. Each IP is checked once, because a check opens a socket."""
        local: set[bytes] = set()
        for address in addresses:
            if address.ip not in local and not self._is_this_host(address):
                return address
            local.add(address.ip)
        return None


def _real_nomad(peer: Address, unlabelled: Collection[Member]) -> Refusal | None:
    """A refusal if a pool without a label has Nomad servers. These are real, because moot's have a label."""
    servers = [member for member in unlabelled if member.is_live and is_nomad_server(decode_tags(member.meta))]
    if not servers:
        return None
    server = next((member for member in servers if member.address.host == peer.host), servers[0])
    return Refusal(
        FailureKind.REAL_NOMAD,
        f"{server.name} is a real Nomad server, and moot never joins real Nomad, because that can take the cluster"
        f" down. {_safe_commands(server.address)}",
    )


def _safe_commands(server: Address) -> str:
    api = Address(server.ip, NOMAD_HTTP_PORT)
    return f"To look at the cluster safely, run `moot members`, `moot why` or `moot ui` with --address http://{api}"

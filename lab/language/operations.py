"""The operations on a cluster: faults, changes to processes, and requests to members.

`syntax` converts between these types and text such as `loss 10% 1>2 udp`. An operation is *resolved* once its
selectors contain only names; see `Roster.resolve`. Backends and records get resolved operations. In JSON, the key
`verb` gives an operation's type. All durations are in seconds.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, Final, Literal, TypeAlias, assert_never

from msgspec import Meta, Struct
from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.gossip.faults.model import Clock, LinkFault, MessageKind, Share
from moot.lab.language.errors import Unsupported
from moot.lab.language.selectors import ALL, Name, Selector

Protocol: TypeAlias = Literal["udp", "tcp"]
Duration: TypeAlias = Annotated[float, Meta(ge=0.0, le=1e9)]
MTU_MIN: Final = 68
MTU_MAX: Final = 65535
"""The range of MTUs that IPv4 allows, in bytes."""


class _Operation(Struct, frozen=True, tag_field="verb", forbid_unknown_fields=True):
    @property
    def verb(self) -> str:
        """The first word of the operation's text."""
        return str(self.__struct_config__.tag)


# faults on links


class Links(Struct, frozen=True, forbid_unknown_fields=True):
    """The links from `source` to `to`. If `protocol` is None, both UDP and TCP are meant.

    `port` is the name of one of a program's ports, and selects the traffic to and from it. None means all ports.
    `ALL` is never resolved at either end, so that it includes members that are added later.
    """

    source: Selector = ALL
    to: Selector = ALL
    both_ways: bool = False
    protocol: Protocol | None = None
    port: str | None = None


class LinkOperation(_Operation, frozen=True, kw_only=True):
    """Base class of the faults on links. A fault replaces an active one of the same type on the same links."""

    links: Links = Links()

    @property
    def effect(self) -> LinkFault:
        """The effect on the messages that use the links."""
        raise NotImplementedError


class Loss(LinkOperation, frozen=True, tag="loss"):
    share: Share

    @property
    def effect(self) -> LinkFault:
        return LinkFault(loss=self.share)


class Delay(LinkOperation, frozen=True, tag="delay"):
    """Delay each message by `delay`, plus or minus up to `jitter`."""

    delay: Duration
    jitter: Duration = 0.0

    def __post_init__(self) -> None:
        if self.jitter > self.delay:
            raise ConfigError("the jitter is larger than the delay, so the delay could be negative")

    @property
    def effect(self) -> LinkFault:
        return LinkFault(delay=round(self.delay - self.jitter, 9), jitter=round(2 * self.jitter, 9))


class Duplicate(LinkOperation, frozen=True, tag="duplicate"):
    share: Share

    @property
    def effect(self) -> LinkFault:
        return LinkFault(duplicate=self.share)


class Reorder(LinkOperation, frozen=True, tag="reorder"):
    """Delay a share of the packets, so that later ones overtake them."""

    share: Share
    delay: Duration

    @property
    def effect(self) -> LinkFault:
        return LinkFault(reorder=self.share, reorder_delay=self.delay)


class Cut(LinkOperation, frozen=True, tag="cut"):
    @property
    def effect(self) -> LinkFault:
        return LinkFault(loss=1.0)


class Reject(LinkOperation, frozen=True, tag="reject"):
    """Block messages like a firewall that answers each of them with "port unreachable"."""

    @property
    def effect(self) -> LinkFault:
        return LinkFault(loss=1.0, rejects=True)


class Mtu(LinkOperation, frozen=True, tag="mtu"):
    """Silently drop the packets that are larger than `size` bytes, including their IP header."""

    size: int

    def __post_init__(self) -> None:
        if not MTU_MIN <= self.size <= MTU_MAX:
            raise ConfigError(f"an MTU must be between {MTU_MIN} and {MTU_MAX} bytes, got {self.size}")

    @property
    def effect(self) -> LinkFault:
        return LinkFault(mtu=self.size)


class Drop(LinkOperation, frozen=True, tag="drop"):
    """Remove one kind of gossip message from UDP packets. It replaces only a drop of the same kind."""

    kind: MessageKind

    def __post_init__(self) -> None:
        if self.links.protocol == "tcp":
            raise ConfigError("`drop` leaves push/pulls and all other TCP traffic alone; `cut` can block them")
        if self.links.port is not None:
            raise ConfigError("`drop` affects only the port named gossip; omit `port`")

    @property
    def effect(self) -> LinkFault:
        return LinkFault(drops=self.kind)


class Partition(_Operation, frozen=True, tag="partition"):
    """Block all messages between the sides. The remaining members form one more side."""

    sides: tuple[Selector, ...]


# faults of members


class MemberOperation(_Operation, frozen=True):
    """Base class of the operations that act on each of several members."""

    members: Selector


class Slow(MemberOperation, frozen=True, tag="slow"):
    """Make members handle each message late. A delay of 0 ends the fault."""

    delay: Duration


class SetClock(MemberOperation, frozen=True, tag="clock"):
    """Make the clocks of members wrong. `Clock()` ends the fault."""

    clock: Clock


class Flood(MemberOperation, frozen=True, tag="flood"):
    on: bool = True


# repairs


class Heal(_Operation, frozen=True, tag="heal"):
    """End the partition and all faults on links, or only those whose verb is `kind`.

    If `links` is given, only the fault on exactly these links ends. Otherwise `protocol` and `port` can limit
    the choice. `dropped` limits it to the drops of one kind of message.
    """

    kind: str | None = None
    links: Links | None = None
    protocol: Protocol | None = None
    port: str | None = None
    dropped: MessageKind | None = None


class Clear(_Operation, frozen=True, tag="clear"):
    """End all faults, and resume all paused members."""


# processes


class Kill(MemberOperation, frozen=True, tag="kill"): ...


class Pause(MemberOperation, frozen=True, tag="pause"): ...


class Resume(MemberOperation, frozen=True, tag="resume"): ...


class StartOperation(MemberOperation, frozen=True):
    """Base class of the operations that start processes for members that exist.

    `via` selects the members to join; if it is empty, the interpreter chooses. `fresh` discards the snapshot.
    """

    via: Selector = ()
    fresh: bool = False


class Start(StartOperation, frozen=True, tag="start"): ...


class Restart(StartOperation, frozen=True, tag="restart"):
    """`binary` and `config` are paths. They replace those of the members from now on; see `Group`."""

    binary: str | None = None
    config: str | None = None

    @property
    def changes_members(self) -> bool:
        return self.binary is not None or self.config is not None


class Move(StartOperation, frozen=True, tag="move"):
    """Restart members at new addresses."""


class Clone(StartOperation, frozen=True, tag="clone"):
    """Start a second agent with the same member name."""


class Add(_Operation, frozen=True, tag="add"):
    """Start new members, which join the others unless `alone` is true.

    `program` is the name of a group, of a program, or the path of a recipe. The default is the cluster's first group.
    With `clients`, they are clients of that program. The remaining fields override those of the group; see `Group`.
    """

    count: Annotated[int, Meta(ge=1, le=999)] = 1
    program: str | None = None
    alone: bool = False
    region: Name | None = None
    datacenter: Name | None = None
    config: str | None = None
    tags: tuple[tuple[str, str], ...] = ()
    clients: bool = False


# requests to members


class Leave(MemberOperation, frozen=True, tag="leave"):
    """Make members leave the pool and exit."""


class Join(MemberOperation, frozen=True, tag="join"):
    """`targets` are members, or addresses outside the cluster."""

    targets: Selector


class Tag(MemberOperation, frozen=True, tag="tag"):
    """Set `tags`, and remove those named in `removed`. A restart restores the configured tags."""

    tags: tuple[tuple[str, str], ...] = ()
    removed: tuple[str, ...] = ()

    def applied_to(self, tags: Mapping[str, str]) -> dict[str, str]:
        return {name: value for name, value in tags.items() if name not in self.removed} | dict(self.tags)


class PoolRequest(_Operation, frozen=True, kw_only=True):
    """Base class of the requests that concern the whole pool. The first running member in `by` carries them out."""

    by: Selector = ALL


class ForceLeave(PoolRequest, frozen=True, tag="force-leave"):
    member: Selector


class Prune(PoolRequest, frozen=True, tag="prune"):
    member: Selector


class SendEvent(PoolRequest, frozen=True, tag="event"):
    name: str
    payload: str = ""


class SendQuery(PoolRequest, frozen=True, tag="query"):
    name: str


class KeyRequest(PoolRequest, frozen=True, tag="key"):
    """`key` is a key in base64, or any name to derive one from; see `keys.key_of`. It is empty for `list`."""

    action: Literal["list", "install", "use", "remove"]
    key: str = ""


class Custom(PoolRequest, frozen=True, tag="call"):
    """An operation that the program's recipe defines, such as a write."""

    name: str
    argument: str = ""


MemberFault: TypeAlias = Slow | SetClock | Flood
AnyLinkOperation: TypeAlias = Loss | Delay | Duplicate | Reorder | Cut | Reject | Mtu | Drop
"""The subclasses of `LinkOperation`. With this list, mypy reports each `match` that lacks one of them."""
Fault: TypeAlias = AnyLinkOperation | Partition | MemberFault
"""The operations whose effect lasts until it is repaired."""
ProcessOperation: TypeAlias = Kill | Pause | Resume | Start | Restart | Move | Clone
Request: TypeAlias = Leave | Join | Tag | ForceLeave | Prune | SendEvent | SendQuery | KeyRequest | Custom
"""The operations that a member's program carries out. They take time, and can fail after they have begun."""
Lengthy: TypeAlias = StartOperation | Add | Request
"""The operations that take time. All others take effect at once."""
Operation: TypeAlias = Fault | Heal | Clear | ProcessOperation | Add | Request


def check_not_custom(operation: Operation, program: str) -> None:
    """Raise Unsupported for `call`, on behalf of a program that has no recipe."""
    if isinstance(operation, Custom):
        raise Unsupported(f"{program} has no operation `{operation.name}`; only recipes define such operations")


class Joined(Struct, frozen=True, tag="joined", tag_field="kind"):
    """The reply to a Join: how many of the targets were reached."""

    reached: int
    targets: int

    def __str__(self) -> str:
        return f"joined {self.reached} of {self.targets}"


class Responded(Struct, frozen=True, tag="responded", tag_field="kind"):
    """The reply to a SendQuery: how many members responded."""

    responses: int

    def __str__(self) -> str:
        return f"{self.responses} responses"


Reply: TypeAlias = Joined | Responded | None


def combine_replies(replies: Sequence[Reply]) -> Reply:
    """One reply for a request that went to several members."""
    joins = [reply for reply in replies if isinstance(reply, Joined)]
    if joins:
        return Joined(sum(join.reached for join in joins), sum(join.targets for join in joins))
    return replies[0] if replies else None


def inverse(operation: Operation) -> Operation | None:
    """The operation that undoes a lasting change, or None if there is nothing to undo."""
    match operation:
        case Drop(kind):
            return Heal(operation.verb, operation.links, dropped=kind)
        case LinkOperation():
            return Heal(operation.verb, operation.links)
        case Partition():
            return Heal(operation.verb)
        case Slow(members, delay):
            return Slow(members, 0.0) if delay else None
        case SetClock(members, clock):
            return SetClock(members, Clock()) if clock != Clock() else None
        case Flood():
            return replace(operation, on=False) if operation.on else None
        case Pause(members):
            return Resume(members)
        case Kill(members) | Leave(members):
            return Start(members)
        case Heal() | Clear() | Resume() | StartOperation() | Add() | Join() | Tag() | PoolRequest():
            return None
        case _:
            assert_never(operation)


def map_selectors[Op: Operation](operation: Op, convert: Callable[[Selector], Selector]) -> Op:
    """Copy an operation, with each selector replaced by what `convert` returns. `ALL` stays as it is."""

    def converted(selector: Selector) -> Selector:
        return selector if selector in (ALL, ()) else convert(selector)

    changes: dict[str, object] = {}
    match operation:
        case LinkOperation(links=links) | Heal(links=Links() as links):
            changes["links"] = replace(links, source=converted(links.source), to=converted(links.to))
        case Partition(sides):
            changes["sides"] = tuple(converted(side) for side in sides)
        case StartOperation(members, via):
            changes = {"members": converted(members), "via": converted(via)}
        case Join(members, targets):
            changes = {"members": converted(members), "targets": converted(targets)}
        case MemberOperation(members):
            changes["members"] = converted(members)
        case ForceLeave(member=member, by=by) | Prune(member=member, by=by):
            changes = {"member": converted(member), "by": converted(by)}
        case PoolRequest(by=by):
            changes["by"] = converted(by)
    return replace(operation, **changes)


def selectors_in(operation: Operation) -> list[Selector]:
    """The selectors of an operation other than `ALL`, in the order in which its text has them."""
    selectors: list[Selector] = []

    def collect(selector: Selector) -> Selector:
        selectors.append(selector)
        return selector

    map_selectors(operation, collect)
    return selectors


def names_in(operation: Operation) -> list[str]:
    """The names that a resolved operation mentions, each once."""
    return list(dict.fromkeys(name for selector in selectors_in(operation) for name in selector))

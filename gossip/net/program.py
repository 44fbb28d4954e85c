"""Implements `moot.member`, which lets a trio or asyncio program join a pool."""

import asyncio
import logging
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from typing import Self
from weakref import WeakSet

import trio

from moot.gossip.credentials import redacted
from moot.gossip.errors import CommandError, ConfigError, JoinRefused
from moot.gossip.join_failure import Refusal
from moot.gossip.join_policy import JoinPolicy
from moot.gossip.net.joining import JoinAttempt, keep_joining
from moot.gossip.net.node import Node, NodeSettings
from moot.gossip.net.targets import ResolveError, parse_target
from moot.gossip.serf.events import MemberEvent
from moot.gossip.serf.members import SerfMember
from moot.gossip.serf.pools import MINIMAL_SERVER_TAGS, PoolKind
from moot.gossip.text import printable

DEFAULT_PORTS = {"serf": 7946, "nomad": 4648}
"""The default gossip port of each kind of pool."""

log = logging.getLogger("moot")


class EventIterator:
    """An unbounded queue of member events, to read with `async for` under trio or asyncio."""

    put: Callable[[MemberEvent], None]
    _get: Callable[[], Awaitable[MemberEvent]]

    def __init__(self) -> None:
        if trio.lowlevel.in_trio_task():
            send, receive = trio.open_memory_channel[MemberEvent](math.inf)
            self.put = send.send_nowait
            self._get = receive.receive
        else:
            queue = asyncio.Queue[MemberEvent]()
            self.put = queue.put_nowait
            self._get = queue.get

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> MemberEvent:
        return await self._get()


class RunningMember:
    """A handle to the local member, as returned by `async with moot.member(...)`."""

    def __init__(self, node: Node) -> None:
        self.node = node
        """The node, for user events, queries and other commands. Only trio programs may use it."""
        self._readers = WeakSet[EventIterator]()

    def members(self) -> list[SerfMember]:
        """All known members of any status, including the local member, sorted by name."""
        return self.node.members()  # safe to call from asyncio's thread, because entries are immutable

    def events(self) -> EventIterator:
        """Iterate over future events about members that join, leave, fail or change their tags.

        The iteration does not end by itself. No event is lost; unread events accumulate in memory.
        """
        reader = EventIterator()
        self._readers.add(reader)
        return reader

    def _publish(self, event: MemberEvent) -> None:
        for reader in self._readers:
            reader.put(event)


@asynccontextmanager
async def member(
    name: str,
    *,
    join: Sequence[str] = (),
    tags: Mapping[str, str] | None = None,
    bind: str = "",
    port: int = 0,
    keys: Sequence[bytes] = (),
    pool: PoolKind = "serf",
) -> AsyncIterator[RunningMember]:
    """Join a pool for the duration of the block, then leave it. Works under trio and asyncio.

    `join` lists the addresses of other members as `host[:port]`; the port defaults to 7946, or to 4648 in a Nomad
    pool. The block starts after the first attempt to join. As long as the member has no live peers, it keeps retrying
    at intervals of up to 30 seconds.

    `bind` is the IP address to listen on. It defaults to 127.0.0.1 if all addresses in `join` begin with 127, and
    otherwise to all interfaces. `port` is used for both UDP and TCP; 0 selects a free one. `keys` are the pool's
    encryption keys of 16, 24 or 32 bytes, the primary one first.

    moot's nomad pools admit only servers. With `pool="nomad"` the member therefore announces itself as a server in
    the region `programs`, which overrides any `role`, `region`, `build` and `port` in `tags`. It uses the label
    `moot`, and never joins real Nomad.

    Raises TypeError, ConfigError or KeyringError for a bad argument, JoinRefused when the member cannot be part of
    the pool, and NameTaken when the pool already has a member with this name. JoinRefused and NameTaken can also be
    raised while the block is running.
    """
    tags = {} if tags is None else tags
    _check_type("name", name, str)
    _check_type("bind", bind, str)
    _check_type("port", port, int)
    _check_type("tags", tags, Mapping)
    _check_items("tags", tags, str)
    _check_items("join", join, str)
    _check_items("keys", keys, bytes)
    for tag, value in tags.items():
        _check_type(f"tags[{tag!r}]", value, str)
    if pool not in ("serf", "nomad"):
        raise ConfigError(f"pool must be 'serf' or 'nomad', not {pool!r}")
    if pool == "nomad":
        tags = {**tags, **MINIMAL_SERVER_TAGS}
    is_local = bool(join) and all(target.startswith("127.") for target in join)
    host = bind or ("127.0.0.1" if is_local else "0.0.0.0")
    node = Node(NodeSettings(name=name, pool=pool, bind_host=host, bind_port=port, tags=tags, keys=keys))
    join = [_with_port(target, DEFAULT_PORTS[pool]) for target in join]
    me = RunningMember(node)
    run = _run if trio.lowlevel.in_trio_task() else _run_in_thread
    async with run(node, join, me._publish):
        yield me


def _check_type(argument: str, value: object, kind: type) -> None:
    if not isinstance(value, kind):
        raise TypeError(f"{argument} must be {kind.__name__}, not {type(value).__name__}")


def _check_items(argument: str, values: object, kind: type) -> None:
    if isinstance(values, str | bytes) or not isinstance(values, Collection):
        raise TypeError(f"{argument} must be a list of {kind.__name__}, not {type(values).__name__}")
    for value in values:
        _check_type(f"each entry of {argument}", value, kind)


def _with_port(target: str, default: int) -> str:
    try:
        host, port = parse_target(target, default)
    except ResolveError as error:
        raise ConfigError(f"join: {redacted(target)!r}: {error}") from None
    return f"[{host}]:{port}"


@contextmanager
def _unwrap_group() -> Iterator[None]:
    """If an exception group contains a single error, raise that error, so that a plain `except` can catch it."""
    try:
        yield
    except BaseExceptionGroup as group:
        if len(group.exceptions) > 1:
            raise
        raise group.exceptions[0] from None


@asynccontextmanager
async def _run(node: Node, join: Sequence[str], publish: Callable[[MemberEvent], object]) -> AsyncIterator[None]:
    """Run the node in a trio program, and rejoin whenever it has no live peers."""
    node.listen(lambda event: publish(event) if isinstance(event, MemberEvent) else None)
    running = trio.CancelScope(shield=True)  # the node must still be able to leave when the program is cancelled

    async def run(*, task_status: trio.TaskStatus[None]) -> None:
        with running:
            await node.run(task_status=task_status)

    with _unwrap_group():
        async with trio.open_nursery() as nursery:
            await nursery.start(run)
            try:
                if join:
                    await nursery.start(_stay_joined, node, join)
                yield
            finally:
                nursery.cancel_scope.cancel()
                with trio.CancelScope(shield=True), suppress(CommandError):
                    await node.leave()
                running.cancel()


async def _stay_joined(node: Node, join: Sequence[str], *, task_status: trio.TaskStatus[None]) -> None:
    """Join whenever the node has no live peer. Counts as started after the first attempt. Raises JoinRefused."""
    try:
        await keep_joining(node, join, JoinPolicy(), partial(_check_attempt, node), task_status=task_status)
    except CommandError:
        await trio.sleep_forever()  # the node has stopped, and its exception will cancel this task


def _check_attempt(node: Node, attempt: JoinAttempt) -> None:
    """Log the failures of an attempt. Raises JoinRefused if further attempts would not help."""
    failures = [outcome.full_failure for outcome in attempt.outcomes if outcome.full_failure]
    if failures and len(failures) == len(attempt.outcomes) and all(failure.is_about_keys for failure in failures):
        raise JoinRefused(f"{failures[0].detail}; check `keys`")
    for outcome in attempt.outcomes:
        if isinstance(outcome.failure, Refusal) and node.is_alone:
            raise JoinRefused(printable(outcome.failure.kind.add_hint(str(outcome.error))))
    for failure in failures:
        log.warning("%s", failure.detail)


@asynccontextmanager
async def _run_in_thread(
    node: Node, join: Sequence[str], publish: Callable[[MemberEvent], object]
) -> AsyncIterator[None]:
    """Run the node in a separate trio thread, for an asyncio program."""
    loop = asyncio.get_running_loop()
    token: asyncio.Future[trio.lowlevel.TrioToken] = loop.create_future()
    joined = asyncio.Event()
    scope = trio.CancelScope()

    async def main() -> None:
        loop.call_soon_threadsafe(token.set_result, trio.lowlevel.current_trio_token())
        with scope:
            async with _run(node, join, lambda event: loop.call_soon_threadsafe(publish, event)):
                loop.call_soon_threadsafe(joined.set)
                await trio.sleep_forever()

    async def run() -> None:
        executor = ThreadPoolExecutor(1, "moot")
        thread = loop.run_in_executor(executor, trio.run, main)
        executor.shutdown(wait=False)
        try:
            await asyncio.shield(thread)
        except asyncio.CancelledError:
            with suppress(trio.RunFinishedError):
                (await token).run_sync_soon(scope.cancel)
            await thread

    with _unwrap_group():
        async with asyncio.TaskGroup() as group:
            task = group.create_task(run())
            try:
                await joined.wait()
                yield
            finally:
                task.cancel()

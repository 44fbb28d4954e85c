"""The two handles through which a program uses its member. They differ only in how they wait."""

from collections.abc import Collection, Mapping, Sequence
from typing import Literal

from moot.gossip.library import commands
from moot.gossip.library.arguments import read_names, read_tags, read_targets
from moot.gossip.library.runner import Runner
from moot.gossip.library.streams import AsyncStream, BlockingStream
from moot.gossip.library.values import EventsLost, Member, MemberEvent, Query, Status, UserEvent
from moot.gossip.library.waiting import wait
from moot.gossip.serf.coordinate import distance


class _Handle:
    """The methods that never wait."""

    def __init__(self, runner: Runner) -> None:
        self._runner = runner
        self._view = runner.view

    def __repr__(self) -> str:
        lifetime = self._runner.lifetime
        state = ", not running" if lifetime.has_ended or lifetime.is_inherited else ""
        return f"<moot.{type(self).__name__} of {self.name!r} at {self.address}{state}>"

    @property
    def name(self) -> str:
        """The name of this member."""
        return self._runner.name

    @property
    def address(self) -> str:
        """The address at which others can join this member, as `host:port`."""
        return str(self._runner.node.address)

    @property
    def tags(self) -> Mapping[str, str]:
        """The current tags of this member, as a read-only dict."""
        member = self._view.member(self.name)
        assert member is not None, "a member always lists itself"
        return member.tags

    def members(
        self,
        *,
        status: Status | Literal["alive", "leaving", "left", "failed"] | None = None,
        tags: Mapping[str, str] | None = None,
    ) -> list[Member]:
        """List the members, including this one, sorted by name. Those that failed or left stay listed for a day.

        `status` selects the members with that status, and `tags` those that have all these tags with exactly these
        values. A missing tag counts as empty.
        """
        wanted_status = None if status is None else Status(status)
        wanted_tags = read_tags(tags).items()
        return [
            member
            for member in self._view.members()
            if wanted_status in (None, member.status)
            and all(member.tags.get(tag, "") == value for tag, value in wanted_tags)
        ]

    def member(self, name: str) -> Member | None:
        """Return the member with this name, or None if it is not listed."""
        return self._view.member(name)

    def rtt(self, name: str, other: str | None = None) -> float | None:
        """Estimate the round-trip time in seconds between the member `name` and this member, or the member `other`.

        The estimate comes from network coordinates, so nothing is sent. It is rough at first, and improves with each
        probe. The result is None for a name that this member has not probed yet; it probes about one per second.
        """
        self._runner.lifetime.check()
        first, second = self._runner.node.coordinate(name), self._runner.node.coordinate(other)
        if first is None or second is None:
            return None
        return 0.0 if name == (other or self.name) else distance(first, second)


class AsyncHandle(_Handle):
    """Your member, as `async with moot.member(...)` returns it. Any task can use it, under asyncio or trio.

    Cancelling a call ends the waiting, but not the operation. After the member has left, and in a forked process,
    `tags` and all methods except `leave` raise `NotRunning`. If an error has stopped it, they raise that error.
    """

    @property
    def blocking(self) -> BlockingHandle:
        """A handle to the same member for code that runs in threads, such as FastAPI's `def` endpoints."""
        return BlockingHandle(self._runner)

    def watch(self) -> AsyncStream[MemberEvent]:
        """Yield an event for each listed member, including this one, and then for every change, in order.

        The first events match the members' statuses: `joined` for one that is alive, `failed` for one that has
        failed, and so on. No change is missed or repeated. Unread changes stay in memory as long as the stream does.
        """
        return AsyncStream(self._view.changes, self._view.watch())

    def events(self) -> AsyncStream[UserEvent | EventsLost]:
        """Yield the user events that arrive, including those that this member sends.

        The first stream also yields the events since the member started; later streams begin at the call. A stream
        keeps the newest 1,024 unread events, and yields `EventsLost` in place of older ones.
        """
        return AsyncStream(self._view.user_events, self._view.user_events.subscribe())

    def queries(self) -> AsyncStream[Query]:
        """Yield the queries that are addressed to this member, including its own.

        The first stream also yields the queries since the member started; later streams begin at the call. A stream
        keeps the newest 1,024 unread queries, and skips those that have expired.
        """
        return AsyncStream(self._view.queries, self._view.queries.subscribe())

    async def set_tags(self, tags: Mapping[str, str]) -> None:
        """Replace all tags of this member, and return once they have been gossiped.

        Raises `ConfigError` if the tags are reserved or take more than 512 bytes. Raises `CommandError` if gossiping
        them takes more than 5 s; the tags still change.
        """
        await wait(self._runner.submit(commands.set_tags, read_tags(tags)))

    async def send_event(self, name: str, payload: bytes | str = b"", *, coalesce: bool = False) -> None:
        """Send a user event to all members. Delivery is very likely, but not confirmed.

        A `str` is sent as UTF-8. With `coalesce`, agents may pass only the latest of several events with this name
        to their handlers. Equal events that two members send at the same time can count as one. Raises
        `MessageTooLarge` if the name and the payload exceed about 470 bytes, and `TooManyEvents` while gossip is
        about 512 events behind. In both cases, nothing is sent.
        """
        await wait(self._runner.submit(commands.send_event, name, payload, coalesce))

    async def query(
        self,
        name: str,
        payload: bytes | str = b"",
        *,
        names: Collection[str] | None = None,
        tags: Mapping[str, str] | None = None,
        timeout: float | None = None,  # noqa: ASYNC109 - it is sent to the members, and is no error
        limit: int | None = None,
    ) -> dict[str, bytes]:
        """Ask the members, including this one, and return their responses by name, in the order of arrival.

        `names` and `tags` select the members to ask; tags match as in `members`. The call returns when all of them
        have responded, when `limit` of them have, or after `timeout` seconds. The default timeout grows with the
        pool: 3.2 s for up to 9 members in the profile `lan`. Members that do not respond are missing from the result.
        If this member answers no queries, select only others, or the call always takes until the timeout.

        Raises `MessageTooLarge` if the query exceeds about 900 bytes, and `CommandError` if it is invalid.
        """
        names, tags = read_names(names), read_tags(tags)
        return await wait(self._runner.submit(commands.query, name, payload, names, tags, timeout, limit))

    async def respond(self, query: Query, payload: bytes | str) -> bool:
        """Answer a query, and return whether the response was sent. It travels in one UDP packet, and can be lost.

        If the query has expired, was already answered or has an unknown sender, this logs a warning and returns
        False. Raises `MessageTooLarge` if the payload exceeds about 950 bytes.
        """
        return await wait(self._runner.submit(commands.respond, query, payload))

    async def join(self, addresses: Sequence[str]) -> list[str]:
        """Try once to join the members at these addresses, and return the addresses that responded, as `ip:port`.

        Raises `JoinFailed` if none responds, or `JoinRefused` if joining is not allowed; the member keeps running.
        Raises `NameTaken`, and stops the member, if this is its first pool and its name is taken there.
        """
        targets = read_targets("addresses", addresses, self._runner.node.settings.pool)
        return await wait(self._runner.submit(commands.join, targets))

    async def force_leave(self, name: str, *, prune: bool = False) -> None:
        """Mark a failed member as left in the whole pool. With `prune`, also remove it from all member lists.

        A member that is still running refutes this, and stays. Raises `CommandError` if the name is unknown or this
        member's own, or if gossiping the message takes more than 5 s.
        """
        await wait(self._runner.submit(commands.force_leave, name, prune))

    async def leave(self) -> None:
        """End all streams, leave the pool and stop the member, as the end of the block does. A second call is safe.

        This takes one or two seconds, and up to 16 s if the network fails. It cannot be cancelled.
        """
        await self._runner.stop_async()


class BlockingHandle(_Handle):
    """Your member, as `with moot.member(...)` and `start()` return it. Any thread can use it.

    It has the same methods as `AsyncHandle`, to call without `await`, and its streams are of type `BlockingStream`.
    """

    def watch(self) -> BlockingStream[MemberEvent]:
        """Yield an event for each listed member, and then for every change. See `AsyncHandle.watch`."""
        return BlockingStream(self._view.changes, self._view.watch())

    def events(self) -> BlockingStream[UserEvent | EventsLost]:
        """Yield the user events that arrive. See `AsyncHandle.events`."""
        return BlockingStream(self._view.user_events, self._view.user_events.subscribe())

    def queries(self) -> BlockingStream[Query]:
        """Yield the queries that are addressed to this member. See `AsyncHandle.queries`."""
        return BlockingStream(self._view.queries, self._view.queries.subscribe())

    def set_tags(self, tags: Mapping[str, str]) -> None:
        """Replace all tags of this member. See `AsyncHandle.set_tags`."""
        self._runner.submit(commands.set_tags, read_tags(tags)).result()

    def send_event(self, name: str, payload: bytes | str = b"", *, coalesce: bool = False) -> None:
        """Send a user event to all members. See `AsyncHandle.send_event`."""
        self._runner.submit(commands.send_event, name, payload, coalesce).result()

    def query(
        self,
        name: str,
        payload: bytes | str = b"",
        *,
        names: Collection[str] | None = None,
        tags: Mapping[str, str] | None = None,
        timeout: float | None = None,
        limit: int | None = None,
    ) -> dict[str, bytes]:
        """Ask the members, and return their responses by name. See `AsyncHandle.query`."""
        names, tags = read_names(names), read_tags(tags)
        return self._runner.submit(commands.query, name, payload, names, tags, timeout, limit).result()

    def respond(self, query: Query, payload: bytes | str) -> bool:
        """Answer a query, and return whether the response was sent. See `AsyncHandle.respond`."""
        return self._runner.submit(commands.respond, query, payload).result()

    def join(self, addresses: Sequence[str]) -> list[str]:
        """Try once to join these addresses, and return those that responded. See `AsyncHandle.join`."""
        targets = read_targets("addresses", addresses, self._runner.node.settings.pool)
        return self._runner.submit(commands.join, targets).result()

    def force_leave(self, name: str, *, prune: bool = False) -> None:
        """Mark a failed member as left in the whole pool. See `AsyncHandle.force_leave`."""
        self._runner.submit(commands.force_leave, name, prune).result()

    def leave(self) -> None:
        """End all streams, leave the pool and stop the member. See `AsyncHandle.leave`."""
        self._runner.stop()

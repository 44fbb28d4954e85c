"""Lets the live page show moot, Nomad and Consul agents that are not part of a local cluster."""

import math
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from moot.common.credentials import redacted
from moot.common.errors import ConfigError
from moot.common.text import address_of, printable
from moot.http.client.api import ApiClient, ApiError, EventFollower, Unreachable
from moot.http.client.inspection import MemberList, is_only_client, member_list
from moot.http.schema import Event, EventKind, EventMember, MemberView
from moot.lab.cluster.access import connect
from moot.lab.history.capabilities import MOOT
from moot.lab.history.records import Life, LifeEvent, Seen
from moot.lab.language.views import Status
from moot.lab.page.server import records_handlers
from moot.lab.supervisor.records import RecentRecords

TIMEOUT: Final = 5.0
"""How long an agent may take to respond, in seconds."""
POLL_INTERVAL: Final = 1.0
"""Seconds between requests for a member list, and between attempts to reconnect."""
REMOTE: Final = replace(MOOT, admits_outsiders=True)
"""The members that are not followed are outsiders: nothing says whether they are running."""
STATUSES: Final = {status.value: status for status in Status}


class _Source(NamedTuple):
    """`is_relay` marks a client agent, which passes on the member list of a server."""

    address: str
    is_relay: bool


class _Identity(NamedTuple):
    """What tells two agents apart. Agents behind tunnels can have the same gossip address, but not the same id."""

    name: str
    gossip_address: str = ""
    id: str = ""


class RemotePool:
    """Follows agents with GET requests. This reveals their views, but not their processes or faults.

    All agents are polled, which shows whether they respond. moot's servers also stream their events. The suspicions
    and short-lived changes of other agents are not visible.

    `lists` has the member list of each address that has already responded. The page lists these observers first.
    Raises ConfigError if two of them are different agents with one name.

    In the records, a start means that a member's view has become available, and an exit that it no longer is:
    `ENDED` if the member itself has stopped responding, and `LEFT` if a client agent had only passed its view on.
    """

    def __init__(self, addresses: Sequence[str], lists: Mapping[str, MemberList]) -> None:
        self._addresses = list(dict.fromkeys(addresses))
        self._records = RecentRecords()
        self._sources: dict[str, _Source] = {}
        """The one agent that supplies each observer's view."""
        self._views: dict[str, dict[str, Seen]] = {}
        """The latest entries of each of these observers."""
        self._silent: dict[str, str] = {}
        """A sentence for each address that does not respond."""
        self._partial: dict[str, str] = {}
        """A sentence for each address whose last list may have lacked members."""
        self._identities: dict[str, _Identity] = {}
        """The observer at each address, when it last responded."""
        for address, listed in lists.items():
            self._admit(address, listed)
        self._names = [listed.observer for listed in lists.values()]
        self.handlers = records_handlers(self._records, self._header, is_remote=True)
        self._in_thread = partial(
            trio.to_thread.run_sync, abandon_on_cancel=True, limiter=trio.CapacityLimiter(math.inf)
        )

    def _header(self) -> dict[str, object]:
        notices = {"silent": list(self._silent.values()), "partial": list(self._partial.values())}
        return {"scenario": "", "remote": True, "names": self._names, **notices}

    def _admit(self, address: str, listed: MemberList) -> None:
        """Note whose list an address has returned, and whether it is whole. Raises ConfigError for a namesake.

        Records know an agent only by its name. An address keeps its name while it does not respond, and also if its
        agent returns with another identity.
        """
        identity = _identity_of(listed)
        holders = [other for other, known in self._identities.items() if known.name == identity.name]
        if holders and address not in holders and identity not in self._identities.values():
            raise ConfigError(
                f"{redacted(address)} and {redacted(holders[0])} lead to different agents that are both named "
                f"{printable(identity.name)}; follow each with its own `moot ui`"
            )
        self._identities[address] = identity
        if listed.hidden == "":
            self._partial.pop(address, None)
        else:
            self._partial[address] = f"{redacted(address)}: {describe_hidden(listed.hidden)}"

    async def run(self) -> None:
        """Follow all agents until the task is cancelled."""
        async with trio.open_nursery() as nursery:
            for address in self._addresses:
                nursery.start_soon(self._follow, address)

    async def _follow(self, address: str) -> None:
        """Record an agent's view whenever the agent responds."""
        while True:
            try:
                await self._follow_until_error(address)
            except* (ApiError, ConfigError) as errors:  # a restarted agent may also refuse our token
                error = errors.exceptions[0]
                problem = "does not respond" if isinstance(error, Unreachable) else f"cannot be read: {error}"
                self._silent[address] = f"{redacted(address)} {problem}"
            await trio.sleep(POLL_INTERVAL)

    async def _follow_until_error(self, address: str) -> None:
        client = await self._in_thread(connect, address, TIMEOUT)
        source = _Source(address, await self._in_thread(_is_relay, client))
        has_events = client.product == "moot" and not source.is_relay
        observer = ""
        try:
            async with trio.open_nursery() as nursery:
                while True:
                    listed = await self._in_thread(member_list, client)
                    self._admit(address, listed)
                    self._silent.pop(address, None)
                    if observer != listed.observer:  # a client can switch to another server
                        self._record_loss(observer, source)
                        observer = listed.observer
                    other = self._sources.get(observer)
                    if other is None or (other.is_relay and not source.is_relay):
                        self._sources[observer] = source
                        if has_events:
                            nursery.start_soon(self._in_thread, self._stream, client, observer)
                    if self._sources[observer] == source and not has_events:
                        self._record_list(listed)
                    await trio.sleep(POLL_INTERVAL)
        finally:
            self._record_loss(observer, source)

    def _stream(self, client: ApiClient, observer: str) -> None:
        """Record a moot server's detailed view, then its events. Runs in a thread, and raises ApiError."""
        while True:
            past = EventFollower(client, [("follow", "false")])
            list(past)  # finds the id of the latest event, so that older ones are not recorded as new
            entries = [_entry_of(observer, each, each.suspicion is not None) for each in client.view().members]
            trio.from_thread.check_cancelled()
            trio.from_thread.run_sync(self._record_view, observer, entries)
            for event in EventFollower(client, [("after", past.last)]):
                trio.from_thread.check_cancelled()
                if event.kind is EventKind.GAP:
                    break
                trio.from_thread.run_sync(self._record_event, observer, event)

    def _record_loss(self, observer: str, source: _Source) -> None:
        if self._sources.get(observer) == source:
            del self._sources[observer]
            if self._views.pop(observer, None) is not None:
                how = LifeEvent.LEFT if source.is_relay else LifeEvent.ENDED
                self._records.add(Life(self._records.now(), observer, how))

    def _record_list(self, listed: MemberList) -> None:
        """An unknown status counts as `none`."""
        entries = [
            Seen(0.0, listed.observer, row["Name"], STATUSES.get(row["Status"], Status.NONE), address=address_of(row))
            for row in listed.members
        ]
        self._record_view(listed.observer, entries)

    def _record_view(self, observer: str, entries: Sequence[Seen]) -> None:
        if observer not in self._views and observer in self._sources:
            self._views[observer] = {}
            own = next((entry.address for entry in entries if entry.subject == observer), "")
            start = Life(self._records.now(), observer, LifeEvent.STARTED, address=own, capabilities=REMOTE)
            self._records.add(start)
        unlisted = {name: Seen(0.0, observer, name, Status.NONE) for name in self._views.get(observer, ())}
        for entry in (unlisted | {entry.subject: entry for entry in entries}).values():
            self._record_entry(entry)

    def _record_event(self, observer: str, event: Event) -> None:
        if event.member is not None:
            entry = _entry_of(observer, event.member, event.kind is EventKind.SUSPECTED)
            status = Status.NONE if event.kind in (EventKind.REAPED, EventKind.PRUNED) else entry.status
            self._record_entry(replace(entry, status=status, accuser=event.accuser))

    def _record_entry(self, entry: Seen) -> None:
        """Record an entry with the current time, if it has changed."""
        view = self._views.get(entry.observer)
        if view is not None and view.get(entry.subject) != entry:
            view[entry.subject] = entry
            self._records.add(replace(entry, at=self._records.now()))


def describe_hidden(evidence: str | None) -> str:
    """A warning about a list that Consul has filtered, or may have. `evidence` is `MemberList.hidden`."""
    if evidence is None:
        return "the token may not be able to read all members; give it `agent:read`, so that moot can count them"
    return f"the token may read only some of the members: {evidence}"


def _identity_of(listed: MemberList) -> _Identity:
    for row in listed.members:
        if row["Name"] == listed.observer:
            return _Identity(listed.observer, address_of(row), row["Tags"].get("id", ""))
    return _Identity(listed.observer)


def _entry_of(observer: str, member: MemberView | EventMember, is_suspect: bool) -> Seen:
    status = Status(member.status)
    return Seen(0.0, observer, member.name, status, is_suspect, member.incarnation, address=member.address)


def _is_relay(client: ApiClient) -> bool:
    if client.product == "moot":
        return not client.agent().gossip_address
    return client.product == "nomad" and is_only_client(client)

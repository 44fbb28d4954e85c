"""Lets the live page show moot, Nomad and Consul agents that are not part of a local cluster."""

import math
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.common.text import address_of
from moot.http.client.api import ApiClient, ApiError, EventFollower
from moot.http.client.inspection import MemberList, member_list
from moot.http.schema import Event, EventKind, MemberView
from moot.lab.cluster.access import connect
from moot.lab.history.capabilities import MOOT
from moot.lab.history.records import Life, LifeEvent, Seen
from moot.lab.language.views import Status, View
from moot.lab.page.server import records_handlers
from moot.lab.supervisor.records import RecentRecords

TIMEOUT: Final = 5.0
"""How long an agent may take to respond, in seconds."""
POLL_INTERVAL: Final = 1.0
"""Seconds between requests for a member list, and between attempts to reconnect."""
OVERLAP: Final = "5s"
"""How far back a new connection replays events, so that none is missed."""
REMOTE: Final = replace(MOOT, admits_outsiders=True)
"""The members that are not followed are outsiders: nothing says whether they are running."""
STATUSES: Final = {status.value: status for status in Status}


class RemotePool:
    """Follows agents with GET requests. This reveals their views, but not their processes or faults.

    moot's servers stream their events. All other agents are polled, so their suspicions and short-lived changes are
    not visible. `names` are the members that the page lists first.
    """

    def __init__(self, addresses: Sequence[str], names: Sequence[str]) -> None:
        self._addresses = addresses
        self._records = RecentRecords()
        self._views: dict[str, View] = {}
        """The last member list of each observer that currently responds."""
        header = {"scenario": "", "remote": True, "names": list(names)}
        self.handlers = records_handlers(self._records, lambda: header)

    async def run(self) -> None:
        """Follow all agents until the task is cancelled."""
        in_thread = partial(trio.to_thread.run_sync, abandon_on_cancel=True, limiter=trio.CapacityLimiter(math.inf))
        async with trio.open_nursery() as nursery:
            for address in self._addresses:
                nursery.start_soon(in_thread, self._follow, address)

    # in one thread per agent

    def _follow(self, address: str) -> None:
        """Record an agent's view whenever the agent responds. Never returns."""
        while True:
            with suppress(ApiError, ConfigError):  # not only Unreachable: a restarted agent may refuse our token
                self._follow_until_error(connect(address, TIMEOUT))
            time.sleep(POLL_INTERVAL)

    def _follow_until_error(self, client: ApiClient) -> None:
        listed = member_list(client)
        try:
            trio.from_thread.run_sync(self._record_list, listed)
            if _is_moot_server(client):
                self._stream(client, listed.observer)
            while True:
                time.sleep(POLL_INTERVAL)
                previous = listed
                listed = member_list(client)
                if listed.observer != previous.observer:  # a client agent has switched to another server
                    trio.from_thread.run_sync(self._record_loss, previous.observer)
                trio.from_thread.run_sync(self._record_list, listed)
        except ApiError:
            trio.from_thread.run_sync(self._record_loss, listed.observer)

    def _stream(self, client: ApiClient, observer: str) -> None:
        """Record a moot server's detailed view, then its events. Raises ApiError when the connection ends."""
        for member in client.view().members:
            trio.from_thread.run_sync(self._record_member, observer, member)
        for event in EventFollower(client, [("since", OVERLAP)]):
            trio.from_thread.run_sync(self._record_event, observer, event)

    # on the event loop

    def _record_member(self, observer: str, member: MemberView) -> None:
        status = Status(member.status)
        suspected = member.suspicion is not None
        self._records.add(Seen(self._records.now(), observer, member.name, status, suspected, member.incarnation))

    def _record_event(self, observer: str, event: Event) -> None:
        member = event.member
        if member is None:
            return
        is_removed = event.kind in (EventKind.REAPED, EventKind.PRUNED)
        seen = Seen(
            self._records.now(),
            observer,
            member.name,
            Status.NONE if is_removed else Status(member.status),
            suspected=event.kind is EventKind.SUSPECTED,
            incarnation=member.incarnation,
            accuser=event.accuser,
        )
        self._records.add(seen)

    def _record_list(self, listed: MemberList) -> None:
        """Record how a member list differs from the observer's previous one. An unknown status counts as `none`."""
        now = self._records.now()
        observer = listed.observer
        if observer not in self._views:
            own = next((address_of(member) for member in listed.members if member["Name"] == observer), "")
            self._records.add(Life(now, observer, LifeEvent.STARTED, address=own, capabilities=REMOTE))
        before = self._views.get(observer, {})
        view = {member["Name"]: STATUSES.get(member["Status"], Status.NONE) for member in listed.members}
        self._views[observer] = view
        for name in {**before, **view}:
            if before.get(name) != view.get(name):
                self._records.add(Seen(now, observer, name, view.get(name, Status.NONE)))

    def _record_loss(self, observer: str) -> None:
        if self._views.pop(observer, None) is not None:
            self._records.add(Life(self._records.now(), observer, LifeEvent.ENDED))


def _is_moot_server(client: ApiClient) -> bool:
    return client.product == "moot" and bool(client.agent().gossip_address)

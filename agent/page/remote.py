"""Lets the live page show agents that are not part of a local cluster."""

import time
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

import trio

from moot.agent.cluster.records import Records
from moot.agent.history import Life, Record, Seen
from moot.agent.page.server import records_handlers
from moot.http.client import ApiClient, ApiError, EventFollower

RECONNECT_AFTER: Final = 1.0
OVERLAP: Final = "5s"
"""How far back a new connection replays events, so that none is missed."""
STATUSES: Final = {"suspected": "suspect", "reaped": "none", "pruned": "none"}
"""The member status that each of these event kinds implies. For other kinds, the event's own status is used."""


class RemotePool:
    """Follows agents over HTTP. This reveals their views, but not their processes or faults."""

    def __init__(self, clients: Sequence[ApiClient]) -> None:
        self._clients = {client.view()["name"]: client for client in clients}
        self._records = Records()
        header = {"scenario": "", "remote": True, "names": list(self._clients)}
        self.handlers = records_handlers(self._records, lambda: header)

    async def run(self) -> None:
        """Follow all agents until the task is cancelled."""
        async with trio.open_nursery() as nursery:
            for name, client in self._clients.items():
                follow = partial(self._follow, name, client)
                nursery.start_soon(partial(trio.to_thread.run_sync, follow, abandon_on_cancel=True))

    def _follow(self, name: str, client: ApiClient) -> None:
        """Record an agent's view as it changes, and record an exit if it stops responding. Never returns."""
        responds = False
        while True:
            try:
                members = client.view()["members"]
                own = next((member["address"] for member in members if member["name"] == name), "")
                self._add(Life(self._records.now(), name, "started", "", own))
                responds = True
                for member in members:
                    self._add(self._seen(name, member, "suspect" if member["suspicion"] else member["status"]))
                for event in EventFollower(client, [("since", OVERLAP)]):
                    if "member" in event:
                        status = STATUSES.get(event["kind"], event["member"]["status"])
                        self._add(self._seen(name, event["member"], status, event.get("accuser", "")))
            except ApiError:  # not only Unreachable: a restarted agent may refuse our token
                if responds:
                    self._add(Life(self._records.now(), name, "ended"))
                responds = False
                time.sleep(RECONNECT_AFTER)

    def _seen(self, observer: str, member: dict[str, Any], status: str, accuser: str = "") -> Seen:
        now, incarnation = self._records.now(), member["incarnation"]
        return Seen(now, observer, member["name"], "", status, incarnation, accuser=accuser)

    def _add(self, record: Record) -> None:
        trio.from_thread.run_sync(self._records.add, record)

"""moot's own endpoints: events, queries, keys, tags, and the agent's detailed view of the members."""

import time
from base64 import b64decode
from collections import Counter
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import asdict
from functools import partial
from operator import attrgetter
from typing import Annotated, Final

import msgspec
import trio

from moot.gossip import expressions
from moot.gossip.errors import CommandError, TooLarge
from moot.gossip.net.event_feed import Answers
from moot.gossip.serf.coordinate import distance
from moot.gossip.serf.events import QueryAcked
from moot.gossip.serf.members import SerfMember
from moot.gossip.serf.messages import Coordinate, QueryParams
from moot.gossip.serf.received_queries import FILTERS_MAX
from moot.gossip.swim.state import Contact
from moot.http.agent import ApiAgent, KeyOperation
from moot.http.app import escape_html, read_body, read_switch
from moot.http.encoding import encode, payload_facts, timestamp
from moot.http.handlers.agent_api import values_of
from moot.http.messages import HTML, JSON, LINES, HttpError, Request, Response, Send, Stream
from moot.http.situations import Situation, explain

BATCH_SIZE: Final = 128
"""Number of members to encode per batch. One batch takes a few milliseconds."""
REFUTE_TIME: Final = 3.0
"""How long to wait for a live member to refute a force-leave, in seconds."""
GONE: Final = "gone"
UNKNOWN: Final = "no member of that name is known here, so nothing was sent"
VERSIONS: Final = ("protocol_min", "protocol_max", "protocol", "delegate_min", "delegate_max", "delegate")
PAGE: Final = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<title>{name}</title>
<h1>{name}</h1>
<p>This is a moot agent. See its <a href="/v1/agent/members?pretty">members</a>, its
<a href="/v1/agent/self?pretty">configuration and statistics</a> or a <a href="/v1/moot/agent?pretty">summary</a>.</p>
</html>
"""

Name = Annotated[str, msgspec.Meta(min_length=1)]


class EventBody(msgspec.Struct, forbid_unknown_fields=True):
    """A user event. `payload` is base64; `text` can be given instead."""

    name: Name
    payload: str = ""
    text: str = ""
    coalesce: bool = False


class QueryBody(msgspec.Struct, forbid_unknown_fields=True):
    """A query. `tags` maps tag names to regular expressions (RE2); `timeout` is in seconds."""

    name: Name
    payload: str = ""
    text: str = ""
    nodes: list[str] = []
    tags: dict[str, str] = {}
    ack: bool = True
    relay_factor: int = 0
    timeout: float = 0.0


class KeyBody(msgspec.Struct, forbid_unknown_fields=True):
    """A base64 key or the id of an installed key. Set `force` to proceed even if members would be cut off."""

    key: str
    force: bool = False


class TagsBody(msgspec.Struct, forbid_unknown_fields=True):
    set: dict[str, str] = {}
    delete: list[str] = []


class MootApi:
    """The handlers of /v1/moot."""

    def __init__(self, agent: ApiAgent) -> None:
        self._agent = agent
        self._view_lock = trio.Lock()

    async def page(self, request: Request) -> Response:
        """Show a small HTML page with links to the API."""
        name = escape_html(self._agent.identity.gossip_name)
        return Response(PAGE.format(name=name).encode("utf-8", "replace"), HTML)

    async def agent(self, request: Request) -> object:
        """Summarize the agent."""
        agent, identity = self._agent, self._agent.identity
        members = agent.node.members() if identity.is_server else []
        return {
            **agent.summary(),
            "datacenter": identity.datacenter,
            "gossip_name": identity.gossip_name,
            "http": asdict(agent.counters["http"]),
            "members": Counter(member.status.value for member in members),
            "name": identity.node_name,
            "pool": identity.pool,
            "region": identity.region,
        }

    async def leave(self, request: Request) -> object:
        """Leave the pool and exit. Responds once the leave has been gossiped."""
        await self._agent.leave()
        return {"gossip_name": self._agent.identity.gossip_name}

    async def join(self, request: Request) -> object:
        """Join a pool, and report the result for each address."""
        results = []
        for outcome in await self._agent.node.join(values_of(request, "address", "missing address to join")):
            status = "failed" if outcome.cause else "joined"
            results.append(
                {"address": outcome.target, "ip": outcome.ip, "status": status, "error": outcome.cause or ""}
            )
        return {"joined": sum(not result["error"] for result in results), "results": results}

    async def force_leave(self, request: Request) -> object:
        """Mark failed members as left, and give the reason for any whose status did not change."""
        names = list(dict.fromkeys(values_of(request, "name", "missing parameter `name` (a member's gossip name)")))
        prune = read_switch(request, "prune")
        results: list[dict[str, object]] = [{"name": name} for name in names]
        async with trio.open_nursery() as nursery:
            for result in results:
                nursery.start_soon(self._force_leave, result, prune)
        return {"observer": self._agent.identity.gossip_name, "results": results}

    async def _force_leave(self, result: dict[str, object], prune: bool) -> None:
        """Force one member to leave, and add `before`, `after`, `done` and an explanatory `note` to its result."""
        name = str(result["name"])
        before = after = self._status(name)
        note = ""
        if name == self._agent.identity.gossip_name:
            note = "that is the agent you asked; make it leave with PUT /v1/moot/leave"
        elif before == "left" and not prune:
            note = "it has already left, so nothing was sent; use prune to remove it"
        elif before == GONE:
            before, after, note = "unknown", "unknown", UNKNOWN
        else:
            try:
                await self._agent.node.force_leave(name, prune=prune)
            except CommandError as error:
                note = f"{error}; the force-leave may still have reached some members"
            after = await self._settled_status(
                name, {GONE} if prune else {"left", GONE}, before in ("alive", "leaving")
            )
        done = after == GONE or (after == "left" and not prune)
        if not (note or done):
            note = explain(Situation.FORCED) if after == "alive" else f"it is still {after}; check again in a moment"
        result.update(before=before, after=after, done=done, note=note)

    def _status(self, name: str) -> str:
        member = self._agent.node.member(name)
        return GONE if member is None else member.status.value

    async def _settled_status(self, name: str, wanted: set[str], may_refute: bool) -> str:
        """Return a member's status, after giving a live member time to refute."""
        deadline, was_leaving = trio.current_time() + REFUTE_TIME * may_refute, False
        while True:
            status = self._status(name)
            if status in wanted or (was_leaving and status == "alive") or trio.current_time() >= deadline:
                return status
            was_leaving = was_leaving or status == "leaving"
            await trio.sleep(0.05)

    async def event(self, request: Request) -> object:
        """Send a user event."""
        body = read_body(request, EventBody)
        payload = payload_of(body)
        try:
            self._agent.node.user_event(body.name, payload, coalesce=body.coalesce)
        except CommandError as error:
            raise not_sent(error) from error
        return {"coalesce": body.coalesce, "name": body.name, "size": len(payload)}

    async def query(self, request: Request) -> Response:
        """Send a query. Each reply is a line of the response."""
        body = read_body(request, QueryBody)
        if len(body.tags) + bool(body.nodes) > FILTERS_MAX:
            raise HttpError(400, f"a query can have at most {FILTERS_MAX} filters")
        try:
            expressions.check_cost(body.tags.values())
            for expression in body.tags.values():
                expressions.compile(expression)
        except expressions.ExpressionError as error:
            raise HttpError(400, f"tags: invalid regular expression: {error}") from None
        params = QueryParams(
            body.name, payload_of(body), body.nodes, body.tags, body.ack, body.relay_factor, body.timeout
        )
        stack = ExitStack()
        try:
            answers = stack.enter_context(self._agent.node.query(params))
        except CommandError as error:
            raise not_sent(error) from error
        return Response(content_type=LINES, stream=Stream(partial(write_replies, answers), stack.close))

    async def keys(self, request: Request) -> object:
        """List the encryption keys and the members that have them."""
        return await self._agent.pool.keys.listing(show=read_switch(request, "show"))

    async def change_keys(self, operation: KeyOperation, request: Request) -> object:
        """Install, use or remove a key on all members."""
        body = read_body(request, KeyBody)
        return await self._agent.pool.keys.change(operation, body.key, force=body.force)

    async def tags(self, request: Request) -> object:
        """Show the tags of the agent; PUT changes them."""
        node = self._agent.node
        if request.method != "GET":
            body = read_body(request, TagsBody)
            kept = {name: value for name, value in node.tags.items() if name not in body.delete}
            await self._agent.pool.set_tags(kept | body.set)
        return {"name": self._agent.identity.gossip_name, "tags": node.tags}

    async def round_trip(self, request: Request) -> object:
        """Estimate the round-trip time between two members."""
        start = request.query.first("from")
        end = request.query.first("to") or self._agent.identity.gossip_name
        if not start:
            raise HttpError(400, "missing parameter `from` (a member's name)")
        return {"from": start, "to": end, "seconds": distance(self._coordinate(start), self._coordinate(end))}

    def _coordinate(self, name: str) -> Coordinate:
        found = self._agent.node.coordinate(name)
        if self._agent.node.member(name) is None:
            raise HttpError(404, f"no member is called {name}")
        if found is None:
            raise HttpError(404, f"no coordinate for {name} is known yet; it arrives with the next probe")
        return found

    async def view(self, request: Request) -> Response:
        """Show everything the agent knows about each member.

        With 10,000 members the response is several megabytes, so it is encoded in batches, one request at a time.
        """
        node = self._agent.node
        member_clock, event_clock, query_clock = node.serf.clocks
        head = {
            "clocks": {"event": event_clock, "member": member_clock, "query": query_clock},
            "health_score": node.serf.swim.health_score,
            "name": self._agent.identity.gossip_name,
            "time": timestamp(time.time()),
        }
        rows: list[bytes] = []
        members = sorted(node.members(), key=attrgetter("name"))
        async with self._view_lock:
            for start in range(0, len(members), BATCH_SIZE):
                rows += [encode(self._view_row(member)) for member in members[start : start + BATCH_SIZE]]
                await trio.lowlevel.checkpoint()
        body = encode(head)[:-1] + b',"members":[' + b",".join(rows) + b"]}"
        return Response(msgspec.json.format(body, indent=4) + b"\n" if request.query.flag("pretty") else body, JSON)

    def _view_row(self, member: SerfMember) -> dict[str, object]:
        node, name = self._agent.node, member.name
        record = node.serf.swim.members.get(name) or member.record
        suspicion = node.serf.swim.member_states.suspicions.get(name)
        packet = node.contacts.get(name, "packet")
        own, other = node.coordinate(), node.coordinate(name)
        is_self = name == self._agent.identity.gossip_name
        return {
            "address": str(record.address),
            "change": self._agent.pool.changes.get(name),
            "flaps": node.flaps(name),
            "incarnation": record.incarnation,
            "ltime": member.ltime,
            "name": name,
            "rtt": {
                "estimated": distance(own, other) if own and other and not is_self else None,
                "measured": packet.rtt if packet else None,
            },
            "status": member.status.value,
            "suspicion": suspicion
            and {
                "accusers": list(suspicion.sources),
                "confirmations": suspicion.confirmed,
                "confirmations_wanted": suspicion.wanted,
                "since": _trio_timestamp(suspicion.started),
                "until": _trio_timestamp(suspicion.due),
            },
            "tcp": _contact(node.contacts.get(name, "stream"), is_self),
            "udp": _contact(packet, is_self),
            "versions": dict(zip(VERSIONS, member.versions, strict=True)),
        }


def _contact(contact: Contact | None, is_self: bool) -> dict[str, str | None]:
    """The result of the agent's last direct contact with a member."""
    if is_self or contact is None:
        return {"answered": None, "reason": "", "state": "self" if is_self else "unknown", "tried": None}
    answered = None if contact.answered_at is None else _trio_timestamp(contact.answered_at)
    state = "answers" if contact.answered else "silent"
    return {
        "answered": answered,
        "reason": contact.reason,
        "state": state,
        "tried": _trio_timestamp(contact.tried_at),
    }


def _trio_timestamp(at: float) -> str:
    """Format a time on trio's clock as a timestamp."""
    return timestamp(at + time.time() - trio.current_time())


def payload_of(body: EventBody | QueryBody) -> bytes:
    """The payload, from either the `payload` or the `text` field. Raises HttpError."""
    if body.payload and body.text:
        raise HttpError(400, "give either payload (base64) or text, not both")
    try:
        return body.text.encode() or b64decode(body.payload, validate=True)
    except ValueError:
        raise HttpError(400, "payload must be base64; use the `text` field for plain text") from None


def not_sent(error: CommandError) -> HttpError:
    """The response to an event or query that the node refused, with a hint if it is too large."""
    hint = "; send less, for example a link to the data" if isinstance(error, TooLarge) else ""
    return HttpError(400, f"{error}{hint}")


async def write_replies(answers: Answers, send: Send) -> None:
    """Send each reply as a line of JSON."""

    async def line(kind: str, fields: Mapping[str, object]) -> None:
        await send(encode({"type": kind, **fields}) + b"\n")

    query, acks, responses = answers.query, 0, 0
    await line("asked", {"id": query.id, "ltime": query.ltime, "timeout": query.timeout_ns / 1e9})
    async for answer in answers:
        if isinstance(answer, QueryAcked):
            acks += 1
            await line("ack", {"from": answer.sender})
        else:
            responses += 1
            await line("response", {"from": answer.sender, **payload_facts(answer.payload)})
    if answers.is_complete:
        await line("done", {"acks": acks, "responses": responses})
    else:
        await line("error", {"error": "the agent stopped before the query finished"})

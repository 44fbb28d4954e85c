"""The RPC server in recorded conversations of real clients with the real agent.

It receives the recorded requests, and its scripted agent has the state of the real one. Its responses must equal the
recorded ones, except for the order of map keys.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

import msgspec
import pytest
import trio

from moot.agent.delivery import Event
from moot.agent.logs import LogLine
from moot.agent.serf_rpc import session as rpc_session
from moot.agent.serf_rpc.protocol import AUTH_REQUIRED
from moot.agent.serf_rpc.session import LEVELS
from moot.gossip.messages.serf import Coordinate, KeyOperation, KeyResponse
from moot.gossip.net.targets import JoinOutcome
from moot.gossip.serf.events import KeyReport, MemberChange, MemberEvents, QueryAcked, QueryAnswered
from moot.gossip.serf.members import SerfMember
from moot.gossip.serf.reports import Stats
from moot.gossip.swim.events import Ticket
from tests.agent.serf_rpc.conversations import Conversation, by_seq, conversations, ids
from tests.gossip.golden.wire_vectors import VERSION_NAMES
from tests.support.rpc import ADDRESS, FakeAgent, canonical, query_event, serf_member, session, unpack_all, user_event


def log_line_of(text: str) -> LogLine:
    """A line of the real agent's log, such as `2026/01/02 03:04:05 [ERR] agent: text`."""
    level = text.partition("[")[2].partition("]")[0]
    return LogLine(LEVELS[level], text)


class Script:
    """Prepares a fake agent with the state that the real one had in a conversation."""

    def __init__(self, conversation: Conversation) -> None:
        self.events: dict[int, list[Event]] = {}
        self.agent = FakeAgent()
        self.agent.hold_queries = not conversation.is_whole
        self.runtime: dict[str, str] = {}
        answers = by_seq(conversation.answers)
        for command, seq, body, _ in conversation.requests():
            parts = [unpack_all(part)[0] for part in answers[seq]]
            if parts:
                self._prepare(
                    command, seq, body, parts[0]["Error"], [part for part in parts[1:] if "Seq" not in part]
                )

    def deliver_events(self) -> Iterable[int]:
        """Deliver the events that the real agent delivered; returns the Seq of their stream if there is one."""
        if not self.agent.feeds:
            return ()
        pending, self.events = self.events, {}
        for events in pending.values():
            ((_, feed),) = self.agent.feeds
            for event in events:
                feed.send_nowait(event)
        return pending

    def _prepare(self, command: str, seq: int, body: Any, error: str, rest: list[Any]) -> None:  # noqa: ANN401 - whatever was recorded
        agent = self.agent
        if command == "stream":
            if not error:
                self.events[seq] = [event_of(record) for record in rest]
        elif command == "monitor":
            agent.served.log_history.lines.extend(log_line_of(record["Log"]) for record in rest)
        elif command == "query":
            agent.refusals.setdefault("query", []).append(error)
            agent.replies = [reply_of(record) for record in rest if record["Type"] != "done"]
        elif command.startswith("members") and rest and "Members" in rest[0]:
            agent.listing = [member_of(member) for member in rest[0]["Members"]]
        elif command == "join":
            agent.refusals.setdefault("join", []).append(error)
            agent.outcomes = [JoinOutcome("a", ADDRESS, None)] * rest[0]["Num"]
        elif command.endswith(("-key", "-keys")):
            if not error.startswith("illegal"):
                agent.reports.append(report_of(command, rest[0], error))
        elif command == "stats":
            data = rest[0]
            agent.settings.name, agent.tags = data["agent"]["name"], data["tags"]
            agent.statistics = msgspec.convert({**data["serf"], "swim_queue": 0}, Stats, strict=False)
            agent.handlers, self.runtime = data["event_handlers"], data["runtime"]
        elif command == "get-coordinate":
            data = rest[0]["Coord"]
            if rest[0]["Ok"]:
                agent.coordinates[body["Node"]] = Coordinate(
                    data["Vec"], data["Error"], data["Adjustment"], data["Height"]
                )
        elif command in ("event", "tags", "respond") and error != "No pending queries matching ID":
            name = {"event": "user_event", "tags": "set_tags"}.get(command, command)
            agent.refusals.setdefault(name, []).append(error.removeprefix("failed to respond to key query: "))


def report_of(command: str, data: dict[str, Any], error: str) -> KeyReport:
    """The members' responses that lead to a recorded summary."""
    names = [*data["Messages"], *(f"other{number}" for number in range(data["NumResp"] - len(data["Messages"])))]
    answers = {}
    for number, name in enumerate(names):
        keys = [key for key, count in (data["Keys"] or {}).items() if number < count]
        answers[name] = KeyResponse(number >= data["NumErr"], data["Messages"].get(name, ""), keys)
    return KeyReport(KeyOperation(command.split("-")[0]), data["NumNodes"], answers, (), error)


def member_of(data: dict[str, Any]) -> SerfMember:
    versions = bytes(data[key] for key in VERSION_NAMES)
    return serf_member(data["Name"], data["Addr"], data["Port"], data["Tags"], data["Status"], versions)


def event_of(record: dict[str, Any]) -> Event:
    payload = record.get("Payload") or b""
    if record["Event"] == "user":
        return user_event(record["Name"], payload, record["LTime"], coalesce=record["Coalesce"])
    if record["Event"] == "query":
        return query_event(record["Name"], payload, record["LTime"])
    return MemberEvents(MemberChange(record["Event"]), tuple(map(member_of, record["Members"])))


def reply_of(record: dict[str, Any]) -> QueryAcked | QueryAnswered:
    if record["Type"] == "ack":
        return QueryAcked(Ticket(1), record["From"])
    return QueryAnswered(Ticket(1), record["From"], record["Payload"] or b"")


@pytest.mark.parametrize("conversation", conversations("ipc_cli", "ipc_raw"), ids=ids)
async def test_responses_equal_those_of_the_real_agent(
    conversation: Conversation, monkeypatch: pytest.MonkeyPatch
) -> None:
    expected = conversation.expected()
    received: dict[int, list[bytes]] = defaultdict(list)
    last = 0

    with trio.fail_after(20):
        script = Script(conversation)
        monkeypatch.setattr(rpc_session, "runtime", lambda: script.runtime)
        if "auth" in conversation.commands or AUTH_REQUIRED in str(expected):
            script.agent.served.auth_key = "sekret"
        async with session(script.agent, handshake=False) as caller:

            async def receive(seq: int, count: int) -> None:
                """Read until `count` objects have arrived for `seq`. Other objects may be interleaved."""
                nonlocal last
                while len(received[seq]) < count:
                    found = await caller.next()
                    last = found.get("Seq", last)
                    received[last].append(canonical(found))

            for command, seq, _, request in conversation.requests():
                if command not in ("stream", "monitor"):
                    for streamed in script.deliver_events():
                        await receive(streamed, len(expected[streamed]))
                await caller.send(request)
                if seq in expected:
                    # as the client did, wait for the answer before the next request
                    await receive(seq, len(received[seq]) + 1)
            script.deliver_events()
            for seq, parts in expected.items():
                await receive(seq, len(parts))
            assert {seq: parts[: len(expected[seq])] for seq, parts in received.items()} == expected
            if conversation.is_cut_off:
                assert await caller.is_disconnected()


def test_the_conversations_with_a_hangup_are_found() -> None:
    assert sum(recording.is_cut_off for recording in conversations("ipc_raw")) == 4

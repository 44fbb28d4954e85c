"""Replays the bytes that were sent to real agents, and expects the results that were observed there."""

import json
from pathlib import Path
from typing import Any

import pytest

from moot.gossip.config import LAN, WireConfig
from moot.gossip.record import Address
from moot.gossip.serf.events import UserEventReceived
from moot.gossip.serf.messages import RESPONSE_ACK, QueryResponse, SerfPushPull
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.messages import PushPull, StreamMessage, User
from moot.gossip.wire.packet import PacketCodec
from moot.gossip.wire.stream import StreamReader
from tests.support.serf import SerfDriver
from tests.support.swim import alive

VECTORS = Path(__file__).parent.parent / "vectors"
SENDER = Address(bytes((127, 0, 5, 9)), 7946)
GAP = 0.12

PACKETS = PacketCodec(WireConfig(), None)


def steps_of(name: str) -> list[dict[str, Any]]:
    loaded: list[dict[str, Any]] = json.loads((VECTORS / name).read_text())["steps"]
    return loaded


class Agent(SerfDriver):
    """The agent of the traces: n1, tag role=web, with inputs in hex."""

    def __init__(self) -> None:
        super().__init__(name="n1", tags={"role": "web"})

    def packet(self, hexed: str) -> None:
        self.now += GAP
        opened = PACKETS.decode(bytes.fromhex(hexed))
        assert opened.errors == []
        self.receive(*opened.messages, source=SENDER)

    def stream(self, hexed: str) -> StreamMessage | None:
        """Open a stream with these bytes and return the reply."""
        reader = StreamReader(WireConfig(), None, expect_label=True)
        request = reader.feed(bytes.fromhex(hexed))
        assert request is not None
        assert reader.errors == []
        return self.request(request)

    def listing(self, name: str) -> dict[str, str] | None:
        """A member as `serf members` shows it, None when it is not listed."""
        member = self.serf.member(name)
        if member is None:
            return None
        tags = ",".join(f"{key}={value}" for key, value in sorted(member.tags.items()))
        return {
            "address": str(member.address),
            "status": member.status.value,
            "tags_as_shown_by_serf_members": tags,
        }


def test_members_are_listed_as_in_real_agents_after_each_step() -> None:
    agent = Agent()
    steps = steps_of("state_trace.json")
    assert len(steps) == 27
    for step in steps[:-1]:
        for hexed in step["send_udp_hex"]:
            agent.packet(hexed)
        agent.run(LAN.probe_timeout, Timer.PORT_CHECK)  # moot first checks the old address of a member that left
        assert agent.listing(step["member"]) == step["expect"], step["step"]
    for hexed in steps[-1]["send_udp_hex"]:  # a leave intent about n1 with Lamport time 100
        agent.packet(hexed)
    agent.run(1.0)
    assert agent.member("n1").status.value == "alive"
    assert agent.ltime("n1") > 100


class Trace:
    """Replays serf_trace.json step by step."""

    def __init__(self) -> None:
        self.agent = Agent()
        self.agent.receive(alive("py", at=SENDER))  # else its queries are not answered
        self._steps = iter(steps_of("serf_trace.json"))

    def to(self, prefix: str) -> tuple[Any, list[StreamMessage | None]]:
        """Play up to the step with this prefix. Returns its recorded result, and the replies on its streams."""
        for step in self._steps:
            self.agent.events.clear()
            self.agent.packets.clear()
            replies = []
            for sent in step["send"]:
                if "udp_hex" in sent:
                    self.agent.packet(sent["udp_hex"])
                else:
                    replies.append(self.agent.stream(sent["tcp_stream_hex"]))
            if step["step"].startswith(prefix):
                return step["observed"], replies
        raise AssertionError(f"no step {prefix}")

    def events(self) -> list[list[object]]:
        """The delivered user events. An empty payload is None, as in the output of serf 0.9.4."""
        taken = self.agent.take(UserEventReceived)
        return [[e.event.ltime, e.event.name, e.event.payload.decode() or None] for e in taken]


def state_in(reply: StreamMessage | None) -> SerfPushPull:
    assert isinstance(reply, PushPull)
    assert isinstance(reply.state, SerfPushPull)
    return reply.state


def test_queries_are_acknowledged_as_by_real_agents() -> None:
    trace = Trace()
    for step in steps_of("serf_trace.json")[:15]:
        observed, _ = trace.to(step["step"])
        responses = [user.body for _, user in trace.agent.sent(User) if isinstance(user.body, QueryResponse)]
        assert any(response.flags & RESPONSE_ACK for response in responses) is observed, step["step"]


def test_events_are_delivered_as_by_real_agents() -> None:
    trace = Trace()
    for step in ("event", "dup", "same LTime other payload", "other LTime", "far", "too old", "in window"):
        observed, _ = trace.to(step)
        assert trace.events() == observed, step


def test_before_coalescing_both_events_are_delivered_the_kept_one_last() -> None:
    trace = Trace()
    observed, _ = trace.to("coalesced")
    delivered = trace.events()
    assert len(delivered) == 2
    assert delivered[-1:] == observed


def test_events_of_a_push_pull_are_delivered_and_move_the_clocks() -> None:
    trace = Trace()
    observed, _ = trace.to("push/pull events")
    assert trace.events() == observed
    observed, (reply,) = trace.to("clocks")
    assert [state_in(reply).event_ltime, state_in(reply).query_ltime] == observed


def test_a_failed_member_listed_as_left_is_left() -> None:
    trace = Trace()
    observed, _ = trace.to("failed")
    assert trace.agent.member("pf").status.value == observed
    observed, _ = trace.to("LeftMembers")
    assert trace.agent.member("pf").status.value == observed
    observed, (reply,) = trace.to("StatusLTimes+1")
    state = state_in(reply)
    assert [state.status_ltimes["pf"], state.ltime, state.left_members] == observed
    observed, _ = trace.to("Join echoed")
    assert isinstance(reply, PushPull)
    assert reply.join is observed


@pytest.mark.parametrize("step", ["dead in push/pull", "left in push/pull"])
def test_dead_and_left_members_in_a_push_pull(step: str) -> None:
    trace = Trace()
    observed, replies = trace.to(step)
    reply = replies[-1]
    assert isinstance(reply, PushPull)
    assert [member.status for member in reply.members if member.name == "pd"] == observed

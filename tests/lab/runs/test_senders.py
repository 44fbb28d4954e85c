"""The sender in a record is the agent whose message really caused it."""

from collections import defaultdict

import pytest

from moot.gossip.messages.serf import JoinIntent, LeaveIntent, UserEvent
from moot.gossip.messages.swim import Ack, Alive, Dead, Message, Suspect, User
from moot.gossip.sim.event_queue import TICKS_PER_SECOND
from moot.gossip.sim.trace import Sent
from moot.lab.history.records import EventDelivered, Seen
from moot.lab.language.views import Status
from moot.lab.runs.scenario_file import load
from moot.lab.runs.simulated import run_on
from moot.lab.session.simulated import SimulatedSession

SCENARIO = """
name = "senders"
cluster = { size = 6 }
settle = "30s"
step = [
    { at = "2s", do = ["duplicate 20%", "delay 20ms±15ms", "event deploy"] },
    { at = "4s", do = "force-leave 2" },
    { at = "6s", do = "partition 1,2" },
    { at = "8s", do = "kill 5" },
    { at = "40s", do = "heal partition" },
    { at = "70s", do = "prune 5" },
    { at = "72s", do = ["move 3", "add 1 alone"] },
    { at = "110s", do = "join 7 1" },
    { at = "115s", do = "leave 4" },
    { at = "120s", do = "flood 6", for = "2s" },
]
"""
PROTOCOLS = {"packet": "udp", "stream": "tcp"}


def topic(message: Message) -> str:
    """The name of the member or the user event that a gossip message is about."""
    match message:
        case Alive(member=member):
            return member.name
        case Suspect(node=name) | Dead(node=name) | User(body=JoinIntent(node=name) | LeaveIntent(node=name)):
            return name
        case User(body=UserEvent(name=name)):
            return name
    return ""


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
def test_each_sender_sent_a_message_that_arrived_at_that_moment(seed: int) -> None:
    scenario = load(SCENARIO)
    session = SimulatedSession(scenario.cluster, seed)
    sent: dict[tuple[str, str, str], list[Sent]] = defaultdict(list)
    session.simulator.cluster.network.trace = lambda one: sent[one.source, one.to, one.protocol].append(one)
    history = run_on(session, scenario).history

    received = [record for record in history.records if isinstance(record, Seen | EventDelivered) and record.sender]
    for record in received:
        assert record.transport is not None
        if isinstance(record, Seen):
            receiver, about = record.observer, session.simulator.interpreter.roster.member_name(record.subject)
        else:
            receiver, about = record.agent, record.name
        arrived = [
            message
            for one in sent[record.sender, receiver, PROTOCOLS[record.transport]]
            if any(round(abs(one.at + delay - record.at) * TICKS_PER_SECOND, 3) <= 1 for delay in one.delays)
            for message in one.messages
        ]
        assert arrived, record
        # a hidden member is listed when it answers a ping, and an ack names no member
        is_alive = isinstance(record, Seen) and record.status is Status.ALIVE
        has_answered = is_alive and any(isinstance(message, Ack) for message in arrived)
        assert record.transport == "stream" or about in map(topic, arrived) or has_answered, record
    assert {record.transport for record in received} == {"packet", "stream"}
    assert {record.status for record in received if isinstance(record, Seen)} == set(Status)
    assert any(isinstance(record, EventDelivered) for record in received)

    # Only a message can say that another member is alive. The exceptions are moot-3, whose new address is accepted
    # after a timeout, and the flood, which comes from outside the cluster.
    others = [seen for seen in history.of(Seen) if seen.subject not in (seen.observer, "moot-3") and seen.at < 120]
    assert [seen for seen in others if seen.status is Status.ALIVE and not seen.suspected and not seen.sender] == []

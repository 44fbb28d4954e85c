"""After a pause of the process, expired timers do not count against other members."""

from collections.abc import Callable

import pytest

from moot.gossip.config import LAN
from moot.gossip.messages.member import SwimStatus
from moot.gossip.messages.swim import Ack, Dead, IndirectPing, Nack, Ping, Suspect
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import MemberGone, MemberSuspected, Paused, ProbeFailed
from tests.support.swim import PEER, SwimDriver

HOURS = 8 * 3600.0


def pause(node: SwimDriver, seconds: float) -> None:
    """Stop the process. When it continues, it reads a packet and then fires the overdue timers."""
    node.now += seconds
    node.receive(Nack(999_999))
    node.run(0.0)


@pytest.fixture
def node() -> SwimDriver:
    """A member that has just started a probe."""
    node = SwimDriver(*"bcdef")
    node.next_probe()
    return node


@pytest.mark.parametrize("after", [0.0, 0.6], ids=["before indirect pings", "after them"])
def test_the_current_probe_is_discarded_and_probing_continues(node: SwimDriver, after: float) -> None:
    node.run(after)
    pause(node, 8.0)
    assert (node.take(ProbeFailed), node.take(MemberSuspected), node.swim.health_score) == ([], [], 0)
    assert [paused.seconds for paused in node.take(Paused)] == [pytest.approx(7.0 + after)]
    node.run(2.5)
    assert node.take(MemberSuspected)
    assert sum(timer.kind is Timer.PROBE for timer in node.timers) == 1


@pytest.mark.parametrize(
    "first_input",
    [
        lambda node: node.receive(Nack(7)),
        lambda node: node.request(Ping(7, "me")),
        lambda node: node.fail(*node.streams),
        lambda node: node.swim.on_refused(node.now, PEER, "packet"),
    ],
    ids=["packet", "stream", "end of a stream", "refusal"],
)
def test_the_first_input_after_a_pause_detects_it(first_input: Callable[[SwimDriver], object]) -> None:
    node = SwimDriver()
    node.swim.join(0.0, [PEER])
    (tick,) = [timer for timer in node.timers if timer.kind is Timer.PROBE]
    node.now = tick.at + 0.6
    first_input(node)
    assert [paused.seconds for paused in node.take(Paused)] == [pytest.approx(0.6)]
    assert node.swim.counters.pauses == 1


@pytest.mark.parametrize(("kind", "pauses"), [(Timer.SUSPICION, 1), (Timer.REAP, 0)])
def test_only_swims_own_timers_detect_a_pause(kind: Timer, pauses: int) -> None:
    node = SwimDriver()
    node.swim.on_timer(8.0, kind, node.swim.timers.set(1.0, lambda now: None, kind))
    assert len(node.take(Paused)) == pauses


@pytest.mark.parametrize("status", ["suspect", "dead", "left"])
def test_the_probe_is_repeated_unless_its_target_is_gone(node: SwimDriver, status: str) -> None:
    ((_, ping),) = node.sent(Ping)
    claim = Suspect if status == "suspect" else Dead
    node.receive(claim(1, ping.node, ping.node if status == "left" else "x"))
    pause(node, 8.0)
    _, (_, following) = node.sent(Ping)
    assert (following.node == ping.node) is (status == "suspect")


def test_a_relay_sends_no_nack_after_a_pause(node: SwimDriver) -> None:
    node.receive(IndirectPing(40, PEER, "b", True))
    pause(node, 8.0)
    assert node.sent(Nack) == []


def test_an_ack_that_waited_yields_no_round_trip_time(node: SwimDriver) -> None:
    node.now += 8.0
    node.receive(Ack(node.sent(Ping)[0][1].seq))
    assert sum(node.swim.counters.probe_rtts.counts) == 0


@pytest.mark.parametrize(("confirmations", "timeout"), [("", 24.0), ("y", 11.381)])
def test_a_pause_does_not_count_towards_the_timeout_of_a_suspicion(confirmations: str, timeout: float) -> None:
    node = SwimDriver(*"bcd")
    node.receive(Suspect(1, "c", "x"))
    node.swim.on_slept(node.now, 1.0)  # an earlier pause has extended another suspicion
    node.receive(Suspect(1, "d", "x"), Suspect(1, "b", "x"))
    node.now += 60.0
    node.swim.on_slept(node.now, 60.0)
    node.receive(*(Suspect(1, "b", source) for source in confirmations))
    node.run(timeout - 0.01, Timer.SUSPICION)
    assert node.status("b") is SwimStatus.SUSPECT
    node.run(0.02)
    assert node.status("b") is SwimStatus.DEAD


@pytest.mark.parametrize(("after", "refutes"), [(3.5, False), (3.9, True)])
def test_a_suspect_gets_at_least_one_more_probe_interval(after: float, refutes: bool) -> None:
    node = SwimDriver("b")
    node.receive(Suspect(1, "b", "x"))
    node.run(after)  # of 4 seconds
    pause(node, 60.0)
    node.run(0.9)
    assert node.status("b") is SwimStatus.SUSPECT
    if refutes:
        node.alive("b", inc=2)
    node.run(2.0)
    assert bool(node.take(MemberGone)) is not refutes


def test_a_starved_process_detects_a_failure_and_suspects_no_healthy_member() -> None:
    node = SwimDriver("healthy", "dark")
    for _ in range(10):
        node.run(0.4)
        pings, node.packets = node.sent(Ping), []
        node.now += 1.6
        node.receive(*(Ack(ping.seq) for _, ping in pings if ping.node == "healthy"))
    assert node.status("dark") is SwimStatus.DEAD
    assert [event.member.name for event in node.take(MemberSuspected)] == ["dark"]
    assert sum(node.swim.counters.probe_rtts.counts) == 0


def test_a_sleep_counts_even_if_the_clock_stood_still(node: SwimDriver) -> None:
    node.run(0.7)
    node.swim.on_slept(node.now, 3600.0)
    node.run(0.35)
    assert node.take(ProbeFailed) == []
    assert node.take(Paused) == [Paused(3600.0)]


@pytest.mark.parametrize("counted", [0.0, 60.0, HOURS], ids=["stood still", "counted a part", "counted all"])
def test_a_suspicion_resumes_after_a_sleep_whatever_the_clock_did(counted: float) -> None:
    node = SwimDriver("b")
    node.receive(Suspect(1, "b", "x"))
    node.run(2.0)  # of 4 seconds
    node.now += counted
    node.swim.on_slept(node.now, HOURS)
    node.run(1.9)
    assert node.status("b") is SwimStatus.SUSPECT
    node.run(0.2 + LAN.probe_interval)
    assert node.status("b") is SwimStatus.DEAD


def test_a_sleep_does_not_extend_a_suspicion_that_began_after_it() -> None:
    node = SwimDriver("b")
    node.now += HOURS
    node.receive(Suspect(1, "b", "x"))
    node.swim.on_slept(node.now, HOURS)
    node.run(4.1)
    assert node.status("b") is SwimStatus.DEAD


def test_a_slightly_late_timer_is_not_a_pause(node: SwimDriver) -> None:
    pause(node, 1.0 + LAN.probe_timeout - 0.1)
    assert node.take(Paused) == []

"""The Lifeguard paper's experiment, which repeatedly blocks the messages of some members.

Dadgar, Phillips, Currey: Lifeguard: Local Health Awareness for More Accurate Failure Detection (2018). Blocked
members are called slow, and all others healthy. No member crashes.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from msgspec import Struct

from moot.gossip.config import LAN, SwimConfig
from moot.gossip.sim.cluster import VirtualPool
from moot.gossip.sim.host import Host
from moot.gossip.sim.network import Traffic
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import MemberGone

CONFIGURATIONS = {
    "SWIM": (False, False, False),
    "LHA-Probe": (True, False, False),
    "LHA-Suspicion": (False, True, False),
    "Buddy System": (False, False, True),
    "Lifeguard": (True, True, True),
}
"""The values of lha_probe, lha_suspicion and buddy in the paper's five configurations."""
SETTLE = 5.0
STOPS = ("block", "hold", "pause")
LOOPS = (Timer.PROBE_TIMEOUT, Timer.PROBE_DEADLINE, Timer.GOSSIP, Timer.PUSH_PULL, Timer.EXTRA_PUSH_PULL)
"""Timers of the loops that send messages. These loops stall while the host is blocked."""


class BlockedHost(Host):
    """A host whose messages can be blocked in both directions while its clock keeps running, as in the paper.

    A suspicion can therefore expire while its refutation is waiting in the receive queue.
    """

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.blocked = False
        self._loops: tuple[Timer, ...] = ()
        self._sent: list[Callable[[], None]] = []
        self._timers: list[Callable[[], None]] = []
        self._received: list[Callable[[], None]] = []

    def block(self, *, loops: bool = True) -> None:
        """Block all messages. If `loops` is false, the member keeps probing."""
        self.blocked, self._loops = True, LOOPS if loops else ()

    def unblock(self) -> None:
        """Send the blocked messages, resume the loops, then handle the messages that arrived in the meantime."""
        self.blocked = False
        pending = [*self._sent, *self._timers, *self._received]
        for calls in (self._sent, self._timers, self._received):
            calls.clear()
        for call in pending:
            call()

    def send_packet(self, *args: Any) -> None:
        self._call_or_defer(partial(super().send_packet, *args), self._sent)

    def open_stream(self, *args: Any) -> None:
        self._call_or_defer(partial(super().open_stream, *args), self._sent)

    def receive(self, *args: Any) -> None:
        self._call_or_defer(partial(super().receive, *args), self._received)

    def on_timer(self, kind: Timer, token: int, due: float) -> None:
        if kind in self._loops:
            self._call_or_defer(partial(super().on_timer, kind, token, due), self._timers)
        else:
            super().on_timer(kind, token, due)

    def _call_or_defer(self, call: Callable[[], None], deferred: list[Callable[[], None]]) -> None:
        if self.blocked:
            deferred.append(call)
        else:
            call()


class BlockedCluster(VirtualPool):
    host_type = BlockedHost

    def blocked(self, name: str) -> BlockedHost:
        host = self.hosts[name]
        assert isinstance(host, BlockedHost)
        return host


def config_of(configuration: str) -> SwimConfig:
    """The LAN profile in one of the paper's configurations, with suspicion multipliers alpha=5 and beta=6."""
    probe, suspicion, buddy = CONFIGURATIONS[configuration]
    return replace(
        LAN, suspicion_mult=5, suspicion_max_timeout_mult=6, lha_probe=probe, lha_suspicion=suspicion, buddy=buddy
    )


class Anomalies(Struct, frozen=True, kw_only=True):
    """A fault schedule: `count` of the `nodes` members repeatedly stop for `duration`, then run for `interval`.

    Times are in seconds, and `seconds` is the minimum length of the run. `stop` is "block" (stall messages and the
    loops that send them, as in the paper), "hold" (stall only messages) or "pause" (stop everything, like SIGSTOP).
    """

    count: int
    duration: float
    interval: float
    nodes: int = 128
    seconds: float = 120.0
    stop: str = "block"


class AnomalyResult(Struct, frozen=True, kw_only=True):
    false_at_healthy: int
    """How often a healthy member declared a healthy one dead. The paper calls this count "FP-" (FP minus)."""
    false_at_slow: int
    """How often a slow member declared a healthy one dead. The paper's FP is this plus `false_at_healthy`."""
    true_positives: int
    """How often a healthy member declared a slow one dead: true positives in the paper."""
    detection_times: tuple[float, ...]
    """For each slow member, the seconds until a healthy member declared it dead."""
    messages: int
    bytes: int


def run_anomalies(config: SwimConfig, anomalies: Anomalies, seed: int) -> AnomalyResult:
    """Run the experiment. A given seed selects the same slow members in every configuration."""
    cluster = BlockedCluster(anomalies.nodes, seed=seed, swim=config, serf=None)
    cluster.boot_converged()
    cluster.run_for(SETTLE)
    sent: dict[str, Traffic] = {}
    cluster.network.traffic = sent
    slow = cluster.random("anomalies").sample(cluster.names, anomalies.count)
    began = cluster.now
    while cluster.now < began + anomalies.seconds:
        _stop(cluster, slow, anomalies.stop)
        cluster.run_for(anomalies.duration)
        _resume(cluster, slow, anomalies.stop)
        cluster.run_for(anomalies.interval)
    detected_after: dict[str, float] = {}
    false_at_healthy = false_at_slow = true_positives = 0
    for when, observer, event in cluster.events_of(MemberGone):
        subject = event.member.name
        if subject not in slow:
            false_at_slow += observer in slow
            false_at_healthy += observer not in slow
        elif observer not in slow:
            true_positives += 1
            detected_after.setdefault(subject, when - began)
    return AnomalyResult(
        false_at_healthy=false_at_healthy,
        false_at_slow=false_at_slow,
        true_positives=true_positives,
        detection_times=tuple(detected_after.values()),
        messages=sum(traffic.messages for traffic in sent.values()),
        bytes=sum(traffic.bytes for traffic in sent.values()),
    )


def _stop(cluster: BlockedCluster, names: list[str], how: str) -> None:
    for name in names:
        if how == "pause":
            cluster.pause(name)
        else:
            cluster.blocked(name).block(loops=how == "block")


def _resume(cluster: BlockedCluster, names: list[str], how: str) -> None:
    for name in names:
        if how == "pause":
            cluster.resume(name)
        else:
            cluster.blocked(name).unblock()

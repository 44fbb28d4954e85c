"""The experiment of the Lifeguard paper, in which the messages of some members are repeatedly blocked.

Dadgar, Phillips, Currey: Lifeguard: Local Health Awareness for More Accurate Failure Detection (2018). Blocked
members are called slow, and all others healthy. No member crashes.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from msgspec import Struct

from moot.gossip.config import LAN, SwimConfig
from moot.gossip.sim.cluster import SimCluster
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
"""The timers of the sending loops. Each loop blocks until its message has been sent."""


class BlockedHost(Host):
    """A host whose messages can be blocked in both directions while its clock keeps running, as in the paper.

    Suspicions then expire although the messages that refute them have arrived.
    """

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.blocked = False
        self._loops: tuple[Timer, ...] = ()
        self._sent: list[Callable[[], None]] = []
        self._timers: list[Callable[[], None]] = []
        self._received: list[Callable[[], None]] = []

    def block(self, *, loops: bool = True) -> None:
        """Block all messages. Without `loops`, the member keeps probing."""
        self.blocked, self._loops = True, LOOPS if loops else ()

    def unblock(self) -> None:
        """Send the blocked messages, resume the loops, then handle the messages that have arrived."""
        self.blocked = False
        pending = [*self._sent, *self._timers, *self._received]
        for calls in (self._sent, self._timers, self._received):
            calls.clear()
        for call in pending:
            call()

    def send_packet(self, *args: Any) -> None:
        self._sent.append(partial(super().send_packet, *args)) if self.blocked else super().send_packet(*args)

    def open_stream(self, *args: Any) -> None:
        self._sent.append(partial(super().open_stream, *args)) if self.blocked else super().open_stream(*args)

    def receive(self, *args: Any) -> None:
        self._received.append(partial(super().receive, *args)) if self.blocked else super().receive(*args)

    def on_timer(self, kind: Timer, token: int, due: float) -> None:
        call = partial(super().on_timer, kind, token, due)
        self._timers.append(call) if self.blocked and kind in self._loops else call()


class BlockedCluster(SimCluster):
    """A cluster whose hosts can be blocked."""

    host_type = BlockedHost

    def blocked(self, name: str) -> BlockedHost:
        """The host of a running member."""
        host = self.hosts[name]
        assert isinstance(host, BlockedHost)
        return host


def config_of(configuration: str, *, alpha: int = 5, beta: int = 6) -> SwimConfig:
    """The LAN profile in one of the paper's configurations."""
    probe, suspicion, buddy = CONFIGURATIONS[configuration]
    return replace(
        LAN,
        suspicion_mult=alpha,
        suspicion_max_timeout_mult=beta,
        lha_probe=probe,
        lha_suspicion=suspicion,
        buddy=buddy,
    )


class Anomalies(Struct, frozen=True, kw_only=True):
    """`count` of `nodes` members alternately stop for `duration` seconds and run for `interval` seconds.

    The cycles last for at least `seconds`. With `stop="block"`, senders and receivers wait while the clock runs, as
    in the paper. "hold" delays only the messages, and "pause" stops the whole process, as SIGSTOP does.
    """

    count: int
    duration: float
    interval: float
    nodes: int = 128
    seconds: float = 120.0
    stop: str = "block"


class AnomalyResult(Struct, frozen=True, kw_only=True):
    """The result of a run. A declaration is one member marking another as dead."""

    false_at_healthy: int
    """Times a healthy member declared a healthy one dead: the paper's FP-."""
    false_at_slow: int
    """Times a slow member declared a healthy one dead. The paper's FP is the sum of both."""
    of_slow: int
    """Times a healthy member declared a slow one dead: true positives in the paper."""
    first_s: tuple[float, ...]
    """For each slow member, the seconds until a healthy member declared it dead."""
    all_s: tuple[float, ...]
    """For each slow member, the seconds until all healthy members had declared it dead."""
    messages: int
    bytes: int


def run_anomalies(config: SwimConfig, anomalies: Anomalies, seed: int) -> AnomalyResult:
    """Run the experiment. A seed selects the same slow members in every configuration."""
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
    healthy = anomalies.nodes - anomalies.count
    at: dict[str, dict[str, float]] = {name: {} for name in slow}
    false_at_healthy = false_at_slow = of_slow = 0
    for when, observer, event in cluster.events_of(MemberGone):
        subject = event.member.name
        if subject not in slow:
            false_at_slow += observer in slow
            false_at_healthy += observer not in slow
        elif observer not in slow:
            of_slow += 1
            at[subject].setdefault(observer, when - began)
    return AnomalyResult(
        false_at_healthy=false_at_healthy,
        false_at_slow=false_at_slow,
        of_slow=of_slow,
        first_s=tuple(min(times.values()) for times in at.values() if times),
        all_s=tuple(max(times.values()) for times in at.values() if len(times) == healthy),
        messages=sum(each.messages for each in sent.values()),
        bytes=sum(each.bytes for each in sent.values()),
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

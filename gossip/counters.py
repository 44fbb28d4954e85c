"""Protocol counters. They are plain numbers, so that the gossip package needs no metrics library."""

from bisect import bisect_left
from collections import Counter
from dataclasses import dataclass, field
from typing import Final

BOUNDS: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5)
"""Upper bounds of the histogram's buckets in seconds. Probes time out after at most 3 s in the built-in profiles."""


class Durations:
    """A histogram of durations."""

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS) + 1)
        """The count in each bucket. The last bucket has no upper bound."""
        self.total = 0.0
        """Sum of all durations in seconds."""

    def add(self, seconds: float) -> None:
        self.counts[bisect_left(BOUNDS, seconds)] += 1
        self.total += seconds


@dataclass(slots=True)
class Counters:
    """Totals since the node started. Only the protocol core and the node that runs it update them."""

    packets_in: int = 0
    packets_out: int = 0
    bytes_in: int = 0
    bytes_out: int = 0
    messages_in: Counter[str] = field(default_factory=Counter)
    """Decoded messages from packets and streams, by kind."""
    messages_out: Counter[str] = field(default_factory=Counter)
    """Messages sent in packets and streams, by kind."""
    streams_in: int = 0
    streams_out: int = 0
    streams_refused: int = 0
    """Incoming connections that were closed because too many were open."""
    streams_broken: int = 0
    """Incoming connections that timed out or were closed before the exchange was complete."""
    streams_failed: int = 0
    """Outgoing exchanges that failed: no connection, a timeout, or an invalid response."""
    dropped_out: int = 0
    """Packets dropped because the kernel's send buffer was full."""
    unsent: Counter[str] = field(default_factory=Counter)
    """Packets that the kernel refused to send or reported as undeliverable, by errno name."""
    refused: Counter[str] = field(default_factory=Counter)
    """Invalid input that was dropped, by WireError.kind."""
    unknown_messages: Counter[int] = field(default_factory=Counter)
    """Serf messages of unknown types, by type number."""
    replies_withheld: int = 0
    """Acks, responses and relayed messages that were not sent because they would have exceeded `reply_rate`."""
    probes: int = 0
    probes_failed: int = 0
    probe_rtts: Durations = field(default_factory=Durations)
    """Round-trip times of probes that were answered directly and in time."""
    suspicions: int = 0
    refutations: int = 0
    refusals: int = 0
    """Refused packets and connections that triggered a check for a crashed member."""
    crashes_proven: int = 0
    """Members declared crashed because their host kept refusing both UDP and TCP."""
    pauses: int = 0
    """How often this process was paused for so long that its probes were discarded."""
    flaps: int = 0
    """How often members returned shortly after a failure."""
    gossip_rounds: int = 0
    push_pulls: int = 0
    guard_refusals: int = 0
    events_lost: int = 0
    """Events that slow subscribers missed, summed over all subscribers."""


@dataclass(slots=True)
class RpcCounters:
    """Totals since the RPC server started. Unknown methods are counted as `other`."""

    connections: int = 0
    connections_refused: int = 0
    requests: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)
    """Failed requests, by method."""

"""The clock of a cluster, which can run faster than the machine's; see `moot.lab.processes.fast_clock`.

The members, the history, sessions, the interpreter and delays on links are all on the cluster's clock. A scenario
therefore means the same at every speed, and checkers need not know the speed.

The lab's own work stays on the machine's clock, because it gets no faster: polls, process starts, and the timeouts
of requests. Its records are converted once, when they reach the supervisor.
"""

import time
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from moot.lab.history.records import Command, Overload, Record

SPEED_MAX: Final = 10
"""Nomad and Consul can stretch Raft's timeouts no further, and polls would miss too much."""


class ClusterClock(Struct, frozen=True):
    """Counts seconds since a cluster started, `speed` times as fast as the machine. It is valid in all processes."""

    speed: float = 1.0
    began: float = field(default_factory=time.monotonic)
    """The start on the machine's monotonic clock."""
    began_at: float = field(default_factory=time.time)
    """The start as a Unix time. The members' time of day is this plus `now`."""

    @property
    def now(self) -> float:
        return self._at(time.monotonic())

    def convert(self, record: Record) -> Record:
        """A copy of a record from the machine's monotonic clock, with its times on this one."""
        if isinstance(record, Command | Overload):
            record = replace(record, seconds=record.seconds * self.speed)
        if isinstance(record, Overload):
            record = replace(record, clock_jump=record.clock_jump * self.speed)
        return replace(record, at=round(self._at(record.at), 6))

    def _at(self, monotonic: float) -> float:
        return (monotonic - self.began) * self.speed

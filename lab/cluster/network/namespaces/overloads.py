"""The switch's account of its own failures: the packets that it has lost or held up although no fault said so."""

import fcntl
import socket
import struct
import time
from typing import Final

from moot.lab.model.history.records import STALL_MIN, Overload

SOL_PACKET: Final = 263
PACKET_STATISTICS: Final = 6
SIOCGSTAMP: Final = 0x8906
STATISTICS: Final = struct.Struct("II")
TIMEVAL: Final = struct.Struct("ll")


class Overloads:
    """Times are on the machine's monotonic clock."""

    def __init__(self, now: float) -> None:
        self.dropped = 0
        self._taken_at = now
        self._reported_until = now
        self._stalls: list[Overload] = []

    def note_delay(self, due: float, now: float) -> None:
        """Note that work which was due at some time is done only now. Delays that overlap are one stall."""
        if now - due < STALL_MIN:
            return
        began = max(due, self._reported_until)
        while self._stalls and began <= self._stalls[-1].at:
            began = min(began, self._stalls.pop().began)
        self._stalls.append(Overload(now, now - began, "switch"))

    def take(self, now: float) -> list[Overload]:
        """The overloads since the previous call."""
        overloads = [stall for stall in self._stalls if stall.seconds >= STALL_MIN]
        if overloads:
            self._reported_until = overloads[-1].at
        if self.dropped:
            overloads.append(Overload(now, now - self._taken_at, "switch", self.dropped))
        self.dropped = 0
        self._taken_at = now
        self._stalls = []
        return overloads


def take_drops(wire: socket.socket) -> int:
    """How many frames the kernel has dropped since the previous call, because the wire's queue was full."""
    _, dropped = STATISTICS.unpack(wire.getsockopt(SOL_PACKET, PACKET_STATISTICS, STATISTICS.size))
    return int(dropped)


def time_in_queue(wire: socket.socket) -> float:
    """For how many seconds the frame that was read last had waited. The first call turns the timestamps on."""
    try:
        seconds, microseconds = TIMEVAL.unpack(fcntl.ioctl(wire, SIOCGSTAMP, bytes(TIMEVAL.size)))
    except FileNotFoundError:  # no frame has been read yet
        return 0.0
    return time.time() - float(seconds + microseconds / 1e6)

"""The switch's account of its own failures: the packets that it has lost or held up although no fault said so."""

from moot.lab.history.records import STALL_MIN, Overload


class Overloads:
    """Times are on the machine's monotonic clock."""

    def __init__(self, now: float) -> None:
        self.least = STALL_MIN
        """The shortest stall to report."""
        self.dropped = 0
        self._taken_at = now
        self._reported_until = now
        self._stalls: list[Overload] = []

    def note_delay(self, due: float, now: float) -> None:
        """Note that work which was due at some time is done only now. Delays that overlap are one stall."""
        if now - due < self.least:
            return
        began = max(due, self._reported_until)
        while self._stalls and began <= self._stalls[-1].at:
            began = min(began, self._stalls.pop().began)
        self._stalls.append(Overload(now, now - began, "switch"))

    def take(self, now: float) -> list[Overload]:
        """The overloads since the previous call."""
        overloads = [stall for stall in self._stalls if stall.seconds >= self.least]
        if overloads:
            self._reported_until = overloads[-1].at
        if self.dropped:
            overloads.append(Overload(now, now - self._taken_at, "switch", self.dropped))
        self.dropped = 0
        self._taken_at = now
        self._stalls = []
        return overloads

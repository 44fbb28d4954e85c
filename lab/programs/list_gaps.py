"""Reports the times in which an agent's member list cannot be read."""

from math import inf
from typing import Final

from moot.lab.history.records import Listing, PollFailure
from moot.lab.programs.program import Report

REPEAT_INTERVAL: Final = 5.0
"""Seconds between the records of errors that differ only in their text, which may contain a timestamp."""


class ListGaps:
    """Turns the polls of one process into `Listing` records. Times are on the machine's monotonic clock.

    A view can be made of several lists, each with its own `key`. It is readable only while all of them are.
    `speed` is that of the cluster's clock.
    """

    def __init__(self, agent: str, report: Report, speed: float) -> None:
        self._agent = agent
        self._report = report
        self._speed = speed
        self._unreadable: list[str] = []
        self._answered_at: dict[str, float] = {}
        self._reported = Listing(-inf, agent, is_readable=True)

    def on_failure(self, now: float, failure: PollFailure, error: str, key: str = "") -> None:
        if key not in self._unreadable:
            self._unreadable.append(key)
        last = self._reported
        has_new_text = error != last.error and now >= last.at + REPEAT_INTERVAL
        if key == self._unreadable[0] and (last.is_readable or failure is not last.failure or has_new_text):
            at = max(now, last.at)
            age = (at - self._answered_at.get(key, at)) * self._speed
            self._add(Listing(at, self._agent, is_readable=False, failure=failure, error=error, age=age))

    def on_answer(self, now: float, key: str = "") -> None:
        self._answered_at[key] = now
        if key in self._unreadable:
            self._unreadable.remove(key)
            if not self._unreadable:
                self._add(Listing(now, self._agent, is_readable=True))

    def _add(self, listing: Listing) -> None:
        self._reported = listing
        self._report(listing)

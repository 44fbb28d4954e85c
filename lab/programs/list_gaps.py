"""Reports the times in which an agent's member list cannot be read. Without a list, its values take that place."""

from math import inf
from typing import Final

from moot.lab.history.records import Listing, PollFailure
from moot.lab.programs.program import Report

REPEAT_INTERVAL: Final = 5.0
"""Seconds between the records of errors that differ only in their text, which may contain a timestamp."""


class ListGaps:
    """Turns the polls of one process into `Listing` records. Times are on the machine's monotonic clock.

    Each polled list or value has its own `key`. A gap lasts while more than `tolerated` of them are unreadable.
    `speed` is that of the cluster's clock.
    """

    def __init__(self, agent: str, report: Report, speed: float, *, tolerated: int = 0) -> None:
        self._agent = agent
        self._report = report
        self._speed = speed
        self._tolerated = tolerated
        self._unreadable: list[str] = []
        self._answered_at: dict[str, float] = {}
        self._reported = Listing(-inf, agent, is_readable=True)

    def on_failure(self, now: float, failure: PollFailure, error: str, key: str = "") -> None:
        if key not in self._unreadable:
            self._unreadable.append(key)
        if self._unreadable.index(key) != self._tolerated:
            return
        last = self._reported
        has_new_text = error != last.error and now >= last.at + REPEAT_INTERVAL
        if last.is_readable or failure is not last.failure or has_new_text:
            at = max(now, last.at)
            age = (at - self._answered_at.get(key, at)) * self._speed
            self._add(Listing(at, self._agent, is_readable=False, failure=failure, error=error, age=age))

    def on_answer(self, now: float, key: str = "") -> None:
        self._answered_at[key] = now
        if key in self._unreadable:
            self._unreadable.remove(key)
            if len(self._unreadable) == self._tolerated:
                self._add(Listing(now, self._agent, is_readable=True))

    def _add(self, listing: Listing) -> None:
        self._reported = listing
        self._report(listing)

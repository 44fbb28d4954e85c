"""Waits until a new key can no longer reach members that are gone. The agent decides when that is."""

import math
import time
from collections.abc import Sequence
from typing import Final

import click

from moot.cli.console import echo
from moot.common.text import printable
from moot.http.client.api import ApiClient

POLL_INTERVAL: Final = 0.5
INTERRUPTED: Final = "moot: interrupted; nothing was changed"


class KeyChangeFailed(click.ClickException):
    """A key change did not succeed on all members. `hints` describe how to continue."""

    def __init__(self, reason: str, hints: Sequence[str]) -> None:
        super().__init__(reason)
        self.hints = hints

    def format_message(self) -> str:
        return "\n  - ".join(map(printable, (self.message, *self.hints)))


class KeyWaiter:
    """The waits of one command, which share the agent's limit. With `force`, the command proceeds at that limit."""

    def __init__(self, client: ApiClient, *, force: bool) -> None:
        self._client = client
        self._force = force
        self._began = math.inf
        self._limit = 0.0
        self.has_ended = False
        """Whether the limit has passed, so that the installation must be forced."""

    def wait(self) -> None:
        """Return once a key can be installed, and print why not yet. Raises KeyChangeFailed or ApiError."""
        reason, ends_at = "", 0.0
        while not self.has_ended and (wait := self._client.agent().key_wait):
            now = time.monotonic()
            self._began, self._limit = min(self._began, now), max(self._limit, wait.limit)  # a return raises it
            if now >= (deadline := self._began + self._limit):
                if not self._force:
                    hints = ["find the cause with `moot why`", "or use --force if these members may get the key"]
                    raise KeyChangeFailed(f"nothing was changed: after {self._limit:.0f} s, {wait.reason}", hints)
                echo(f"warning: proceeding after {self._limit:.0f} s, although {wait.reason}", err=True)
                self.has_ended = True
                return
            until = deadline if wait.leaving else min(deadline, now + wait.seconds)
            if wait.reason != reason or now > ends_at + POLL_INTERVAL:  # news of the failure can prolong the wait
                bound = "up to " if wait.leaving else ""
                echo(f"waiting {bound}{math.ceil(until - now)} s: {wait.reason}", err=True)
                reason, ends_at = wait.reason, until
            time.sleep(POLL_INTERVAL)

"""Whether a member can still be used, and the error to raise if it cannot."""

import copy
import os

from moot.common.errors import ConfigError, MootError
from moot.gossip.errors import JoinRefused, NameTaken, NotRunning


class Lifetime:
    """Shared by a member's handles and streams. Only the member's thread changes it."""

    def __init__(self, name: str) -> None:
        self.has_ended = False
        self.failure: BaseException | None = None
        """The exception that stopped the member, if there is one."""
        self._name = name
        self._pid = os.getpid()

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a fork of the one that runs the member. Its copies of locks may never be freed."""
        return os.getpid() != self._pid

    def check_process(self) -> None:
        """Raise NotRunning in a forked process."""
        if self.is_inherited:
            raise NotRunning(
                f"the member {self._name!r} runs in process {self._pid}, and cannot be used after a fork; start a"
                " member with another name in each process, for example in gunicorn's post_worker_init hook"
            )

    def check(self) -> None:
        """Raise an error unless the member is running in this process."""
        self.check_process()
        if self.has_ended:
            raise self.error()

    def raise_failure(self) -> None:
        """Raise the error that has stopped the member, if there is one."""
        if self.failure is not None:
            raise self.error()

    def error(self) -> MootError:
        """A new exception that says why the member has ended. Threads must not share one, or its traceback."""
        error: MootError
        if self.failure is None:
            return NotRunning(f"the member {self._name!r} has left: its block has ended, or leave() was called")
        if isinstance(self.failure, ConfigError | JoinRefused | NameTaken):
            error = copy.copy(self.failure)
            error.__cause__ = self.failure.__cause__
        else:
            error = NotRunning(f"the member {self._name!r} has stopped after an unexpected error: {self.failure!r}")
            error.__cause__ = self.failure
        return error

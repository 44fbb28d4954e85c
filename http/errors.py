"""Errors that the agent raises while it serves a request, over HTTP or over Nomad's RPC.

They know no status codes: `moot.http.app.error_response` chooses those.
"""

from typing import Final

from moot.common.errors import MootError
from moot.gossip.errors import CommandError, TooLarge
from moot.http.schema import KeyWait

PERMISSION_DENIED: Final = "Permission denied"
TOKEN_NOT_FOUND: Final = "ACL token not found"


class AccessDenied(MootError):
    """The access token is missing or wrong. The message is PERMISSION_DENIED or TOKEN_NOT_FOUND, as in Nomad."""


class ServerError(MootError):
    """The request needs a leader or another server, and there is none or the call to it failed."""


class NotSent(MootError):
    """The node refused a user event or a query."""

    def __init__(self, cause: CommandError) -> None:
        hint = "; send less, for example a link to the data" if isinstance(cause, TooLarge) else ""
        super().__init__(f"{cause}{hint}")


class UnsafeKeyChange(MootError):
    """A key operation was not sent, because it could cut members off, or give the key to a removed member.

    The hints suggest how to proceed. `wait` is set if the operation is only too early.
    """

    def __init__(self, text: str, hints: list[str], wait: KeyWait | None = None) -> None:
        super().__init__(text)
        self.hints = hints
        self.wait = wait

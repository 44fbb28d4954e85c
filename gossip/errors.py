"""The exceptions of the gossip package.

An AssertionError indicates a bug and stops the node. Input from a peer must never cause one.
"""

from moot.common.errors import ConfigError, MootError


class WireError(MootError):
    """Invalid input from a peer. `kind` is a short label for the metrics, such as "truncated"."""

    def __init__(self, kind: str, detail: str = "") -> None:
        super().__init__(f"{kind}: {detail}" if detail else kind)
        self.kind = kind
        self.detail = detail

    def without_traceback(self) -> WireError:
        """A copy that is safe to store. The frames in a traceback would keep the input in memory."""
        return WireError(self.kind, self.detail)


class CryptoError(WireError):
    """Decryption failed because the key is wrong or missing, or plaintext arrived where encryption is required."""


class LabelMissing(WireError):
    """Input without a label reached a nomad pool."""

    def __init__(self) -> None:
        super().__init__("label", "it has no label, so it may come from real Nomad, which moot never admits")


class LimitExceeded(WireError):
    """A length or count exceeds its limit. Raised before any memory is allocated for the data."""


class KeyringError(MootError):
    """A key operation was rejected, for example because the key has the wrong size or is not installed."""


class CommandError(MootError):
    """A command is invalid, has timed out, or is not allowed in the current state, such as a join after a leave."""


class TooLarge(MootError):
    """A user event, a query, a response or a member's tags exceed their size limit."""


class MessageTooLarge(TooLarge, CommandError):
    """A user event, a query or a response is too large to be sent."""


class TagsTooLarge(TooLarge, ConfigError):
    """A member's tags are too large to be announced."""


class TooManyEvents(CommandError):
    """A user event was not sent, because earlier ones are still waiting for gossip. Send it again later."""


class LeaveUnderWay(CommandError):
    """A leave is already in progress. Only the caller that started it receives the result."""

    def __init__(self) -> None:
        super().__init__("Leave already in progress")


class JoinFailed(MootError):
    """No member could be joined at any of the addresses. The message gives the reason for each of them."""


class JoinRefused(JoinFailed):
    """The member cannot be part of the pool, so retrying would not help. The message says why."""


class NameTaken(MootError):
    """The pool already has a live member with this name. The message gives its address."""


class NotRunning(MootError):
    """The member was used after it had left, or in a forked process."""

"""Helpers for tests of the wire format."""

from moot.gossip.config import WireConfig
from moot.gossip.messages.swim import StreamMessage
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.stream import StreamReader

PLAIN = WireConfig()
BLUE = WireConfig(label=b"blue")


def ring(*keys: bytes, nonce: bytes = bytes(12)) -> Keyring:
    return Keyring(keys, lambda: nonce)


def read(
    data: bytes, config: WireConfig = PLAIN, keys: Keyring | None = None, *, dialer: bool = True, errors: str = ""
) -> StreamMessage:
    """Decode a complete stream. `errors` lists the kinds of errors expected for skipped parts."""
    reader = StreamReader(config, keys, expect_label=dialer)
    message = reader.feed(data)
    assert message is not None
    assert [error.kind for error in reader.errors] == errors.split()
    return message

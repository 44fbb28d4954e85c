"""Removes messages from memberlist's datagrams, for the fault `drop`. The datagrams are untrusted.

Gossip rides on pings and acks, so losing a whole datagram would also fail a probe. The remaining messages keep their
bytes, even those that moot does not know, and get the same label, key, checksum and compression as before.
"""

import os
import struct
import zlib
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from moot.gossip.errors import CryptoError, LimitExceeded, WireError
from moot.gossip.faults.model import MessageKind
from moot.gossip.messages.swim import IndirectPing, Ping
from moot.gossip.wire import codec, limits, lzw, serf_codec
from moot.gossip.wire.keyring import NONCE_SIZE, OVERHEAD, Keyring
from moot.gossip.wire.pack import unpack
from moot.gossip.wire.packet import CRC_SIZE, compound, compressed, label_header, lzw_data

KINDS: Final[dict[bytes, MessageKind]] = {
    bytes((codec.ALIVE,)): MessageKind.ALIVE,
    bytes((codec.SUSPECT,)): MessageKind.SUSPECT,
    bytes((codec.DEAD,)): MessageKind.DEAD,
    bytes((codec.USER, serf_codec.JOIN)): MessageKind.JOIN_INTENT,
    bytes((codec.USER, serf_codec.LEAVE)): MessageKind.LEAVE_INTENT,
}
"""The kinds of messages, by their first bytes."""


def split_label(data: bytes) -> tuple[bytes, bytes]:
    """The label of a datagram or stream, which may be empty, and the remaining bytes."""
    if len(data) < 2 or data[0] != codec.HAS_LABEL:
        return b"", data
    end = 2 + data[1]
    return data[2:end], data[end:]


def looks_encrypted(datagram: bytes) -> bool:
    """Whether a datagram begins with a version of memberlist's encryption, and is long enough for it."""
    _, content = split_label(datagram)
    return bool(content) and content[0] in OVERHEAD and len(content) >= OVERHEAD[content[0]]


class GossipDatagram:
    """A datagram that is plain, or encrypted with one of `keys`.

    Raises CryptoError if it needs another key, and WireError if its messages cannot be told apart.
    """

    def __init__(self, data: bytes, keys: Sequence[bytes]) -> None:
        self._data = data
        self._label, content = split_label(data)
        self._keyring: Keyring | None = None
        if looks_encrypted(data) and not _is_ping(content):
            self._version = content[0]
            self._keyring, content = _decrypt(content, self._label, keys)
        self._has_checksum = content[:1] == bytes((codec.HAS_CRC,))
        if self._has_checksum:
            if content != _with_checksum(content[CRC_SIZE:]):
                raise WireError("crc", "the checksum does not match")
            content = content[CRC_SIZE:]
        if not content or content[0] > codec.ERROR:
            raise WireError("unsupported", "not memberlist's protocol")
        self._is_compressed = False
        self._messages: list[bytes] = []
        self._parts = 0
        self._add(content, depth=0)

    def without(self, kinds: Collection[MessageKind]) -> bytes | None:
        """The datagram without the messages of these kinds, or None if it has no others."""
        return self._with([message for message in self._messages if _kind_of(message) not in kinds])

    def with_only(self, kinds: Collection[MessageKind]) -> bytes | None:
        """A datagram with the messages that `without` removes, or None if there are none."""
        messages = [message for message in self._messages if _kind_of(message) in kinds]
        return self._with(messages) if messages else None

    def _add(self, data: bytes, depth: int) -> None:
        """Add a message, or those inside it. The limits are those of `DecodedPacket`."""
        if not data or data[0] not in (codec.COMPOUND, codec.COMPRESS):
            self._messages.append(data)
        elif depth >= limits.DEPTH_MAX:
            raise LimitExceeded("depth", f"more than {limits.DEPTH_MAX} layers")
        elif data[0] == codec.COMPRESS:
            if self._is_compressed:
                raise LimitExceeded("compress", "compressed more than once")
            self._is_compressed = True
            self._add(lzw.decompress(lzw_data(unpack(data[1:])), limits.PACKET_MAX), depth + 1)
        else:
            parts = _parts_of(data)
            self._parts += len(parts)
            if self._parts > limits.PARTS_MAX:
                raise LimitExceeded("parts", f"more than {limits.PARTS_MAX} parts in a packet")
            for part in parts:
                self._add(part, depth + 1)

    def _with(self, messages: Sequence[bytes]) -> bytes | None:
        if len(messages) == len(self._messages):
            return self._data
        if not messages:
            return None
        content = compound(*messages)
        if self._is_compressed:
            content = min(content, compressed(content), key=len)
        if self._has_checksum:
            content = _with_checksum(content)
        if self._keyring is not None:
            content = self._keyring.encrypt(content, self._label, self._version)
        return label_header(self._label) + content


def _kind_of(message: bytes) -> MessageKind | None:
    return KINDS.get(message[:1]) or KINDS.get(message[:2])


def _is_ping(content: bytes) -> bool:
    """Whether this is a plain ping, whose type is also a version of the encryption."""
    try:
        message = codec.decode(content)
    except WireError:
        return False
    return isinstance(message, Ping | IndirectPing) and bool(message.node)  # a ciphertext may be an empty ping


def _decrypt(content: bytes, label: bytes, keys: Sequence[bytes]) -> tuple[Keyring, bytes]:
    """A keyring with only the sender's key, and the plaintext. Raises CryptoError."""
    for key in keys:
        keyring = Keyring([key], partial(os.urandom, NONCE_SIZE))
        with suppress(CryptoError):
            return keyring, keyring.decrypt(content, label)
    raise CryptoError("no-key", "no known key decrypts the message")


def _with_checksum(content: bytes) -> bytes:
    return bytes((codec.HAS_CRC,)) + zlib.crc32(content).to_bytes(4) + content


def _parts_of(data: bytes) -> list[bytes]:
    """The parts of a compound message. Like memberlist, this stops at a truncated part. Raises WireError."""
    if len(data) < 2 or len(data) < (offset := 2 + 2 * data[1]):
        raise WireError("truncated", "a compound message with a truncated header")
    parts = []
    for (size,) in struct.iter_unpack("!H", data[2:offset]):
        if offset + size > len(data):
            break
        parts.append(data[offset : offset + size])
        offset += size
    return parts

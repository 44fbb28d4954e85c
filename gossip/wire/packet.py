"""Encodes and decodes datagrams, which wrap messages in several layers.

From outside to inside: label, encryption, checksum, compression, then one message or a compound of several.
"""

import zlib
from collections.abc import Sequence
from typing import Final

from moot.gossip.config import WireConfig
from moot.gossip.errors import CryptoError, LabelMissing, LimitExceeded, WireError
from moot.gossip.messages.swim import Ack, ErrorReply, IndirectPing, Nack, PacketMessage, Ping, short_ping
from moot.gossip.wire import codec, limits, lzw
from moot.gossip.wire.codec import COMPOUND, COMPRESS, HAS_CRC, HAS_LABEL, decode, encode, size_of
from moot.gossip.wire.keyring import OVERHEAD, Keyring
from moot.gossip.wire.pack import (
    UNCOUNTED_MAX,
    ContainerLimit,
    DecodeCache,
    as_fields,
    octets,
    pack,
    u8,
    unpack_first,
)

GOSSIP_TYPES: Final = frozenset({codec.SUSPECT, codec.ALIVE, codec.DEAD, codec.USER})
CRC_SIZE: Final = 5


def _decode_part(data: bytes, limit: ContainerLimit | None = None) -> PacketMessage:
    message = decode(data, limit)
    if isinstance(message, ErrorReply):
        raise WireError("unsupported", "an error reply in a packet")
    return message


gossip_cache = DecodeCache(_decode_part, limits.GOSSIP_CACHE_MAX)


def label_header(label: bytes) -> bytes:
    """The header that carries the label of a packet or stream. An empty label has no header."""
    return bytes((HAS_LABEL, len(label))) + label if label else b""


def check_label(label: bytes, config: WireConfig) -> None:
    """Raises WireError if packets and streams with this label are not accepted."""
    if config.require_label and not label:
        raise LabelMissing
    if config.verify_label and label != config.label:
        raise WireError("label", "the label does not match")


def compressed(plain: bytes) -> bytes:
    """Compress an encoded message, and wrap the result in memberlist's `compress` structure."""
    return bytes((COMPRESS,)) + pack({b"Algo": 0, b"Buf": lzw.compress(plain)})


def lzw_data(value: object) -> bytes:
    """Extract the LZW data from a decoded `compress` structure. Raises WireError."""
    fields = as_fields(value, (b"Algo", b"Buf"))
    if u8(fields, b"Algo") != 0:
        raise WireError("unsupported", "a compression algorithm other than LZW")
    return octets(fields, b"Buf")


def _response_size(request: Ping | IndirectPing) -> int:
    """The maximum number of bytes that this member sends in response to a request from an unknown sender."""
    if isinstance(request, Ping):
        return size_of(Ack(request.seq))
    return size_of(short_ping(0xFFFF_FFFF, request.node)) + (size_of(Nack(request.seq)) if request.nack else 0)


class DecodedPacket:
    """A packet's valid messages, in order, and an error for each invalid part.

    `data` is the packet without label, encryption and checksum. Raises WireError if it is invalid as a whole.
    """

    def __init__(self, data: bytes) -> None:
        self.messages: list[PacketMessage] = []
        self.errors: list[WireError] = []
        self._parts = self._requests = 0
        self._was_compressed = False
        self._containers: ContainerLimit | None = None
        """The limit that all parts share, from the first long compound on."""
        self._add(data, 0)

    def _add(self, data: bytes, depth: int) -> None:
        """Decode one message, which may contain others. If this raises WireError, earlier messages are kept."""
        kind = data[0] if data else None
        if kind != COMPOUND and kind != COMPRESS:
            is_request = kind in (codec.PING, codec.INDIRECT_PING)
            if is_request:
                self._requests += 1
                if self._requests > limits.REQUESTS_MAX:
                    raise LimitExceeded("requests", f"more than {limits.REQUESTS_MAX} pings in a packet")
            if kind in GOSSIP_TYPES and len(data) <= limits.CACHED_MESSAGE_MAX:
                message = gossip_cache.get(data) or gossip_cache.keep(data, _decode_part(data, self._containers))
            else:
                message = _decode_part(data, self._containers)
            if is_request and isinstance(message, (Ping, IndirectPing)) and len(data) < _response_size(message):
                raise WireError("short", "a ping that is shorter than its response")
            self.messages.append(message)
        elif depth >= limits.DEPTH_MAX:
            raise LimitExceeded("depth", f"more than {limits.DEPTH_MAX} layers")
        elif kind == COMPRESS:
            if self._was_compressed:  # each extra decompression could take as long as decoding a whole packet
                raise LimitExceeded("compress", "compressed more than once")
            self._was_compressed = True
            wrapper, _ = unpack_first(data[1:], self._containers)
            self._add(lzw.decompress(lzw_data(wrapper), limits.PACKET_MAX), depth + 1)
        else:
            self._add_compound(data, depth + 1)

    def _add_compound(self, data: bytes, depth: int) -> None:
        """Decode the parts of a compound message. Skips invalid parts, and stops at a truncated part."""
        count = data[1] if len(data) > 1 else 0
        offset = 2 + 2 * count
        if len(data) < offset:
            raise WireError("truncated", "a compound message with a truncated header")
        if len(data) > UNCOUNTED_MAX and self._containers is None:
            self._containers = ContainerLimit()
        for index in range(2, offset, 2):
            if len(self.errors) >= limits.PACKET_ERRORS_MAX:
                return
            size = data[index] << 8 | data[index + 1]
            if size > len(data) - offset:
                self.errors.append(WireError("truncated", "a compound message with missing parts"))
                return
            if self._parts >= limits.PARTS_MAX:
                self.errors.append(LimitExceeded("parts", f"more than {limits.PARTS_MAX} parts in a packet"))
                return
            self._parts += 1
            if self._containers is not None:
                self._containers.count_max += limits.CONTAINERS_PER_PART
            part = data[offset : offset + size]
            try:
                if (known := gossip_cache.get(part)) is not None:  # in a busy pool, most parts are repeats
                    self.messages.append(known)
                else:
                    self._add(part, depth)
            except WireError as error:
                self.errors.append(error.without_traceback())
            offset += size


class PacketCodec:
    """Encodes and decodes datagrams. The keyring may change between calls."""

    def __init__(self, config: WireConfig, keyring: Keyring | None) -> None:
        self._config = config
        self._keyring = keyring
        self._header = label_header(config.label)
        self.overhead = len(self._header)
        """Maximum number of bytes that label and encryption add to a packet. The checksum is not counted."""
        if keyring is not None and config.verify_outgoing:
            self.overhead += OVERHEAD[config.encryption_version]

    def encode(self, messages: Sequence[PacketMessage], crc: bool) -> bytes:
        """Encode one datagram: either a single message, or a compound of up to 255.

        Raises LimitExceeded if the messages do not fit into a compound. The size of the datagram is not checked.
        """
        parts = [encode(part) for part in messages]
        plain = parts[0] if len(parts) == 1 else compound(*parts)
        config = self._config
        if config.compress:
            smaller = compressed(plain)
            if len(smaller) < len(plain):
                plain = smaller
        if crc:
            plain = bytes((HAS_CRC,)) + zlib.crc32(plain).to_bytes(4, "big") + plain
        if self._keyring is not None and config.verify_outgoing:
            plain = self._keyring.encrypt(plain, config.label, config.encryption_version)
        return self._header + plain

    def encode_all(self, messages: Sequence[PacketMessage], crc: bool) -> list[bytes]:
        """Encode the messages into as many datagrams as necessary, with up to 255 in each."""
        step = limits.COMPOUND_MAX
        return [self.encode(messages[start : start + step], crc) for start in range(0, len(messages), step)]

    def decode(self, data: bytes) -> DecodedPacket:
        """Decode a datagram. Raises WireError if the packet as a whole is invalid."""
        label, plain = self._label_and_rest(data)
        if self._keyring is not None:
            try:
                plain = self._keyring.decrypt(plain, label)
            except CryptoError:
                if self._config.verify_incoming:
                    raise
        if len(plain) >= CRC_SIZE and plain[0] == HAS_CRC:
            content = plain[CRC_SIZE:]
            if zlib.crc32(content) != int.from_bytes(plain[1:CRC_SIZE], "big"):
                raise WireError("crc", "the checksum does not match")
            plain = content
        return DecodedPacket(plain)

    def _label_and_rest(self, data: bytes) -> tuple[bytes, bytes]:
        """Split a packet into its label, which may be empty, and the remaining bytes."""
        if not data:
            raise WireError("empty", "an empty packet")
        label = b""
        rest = data
        if data[0] == HAS_LABEL:
            size = data[1] if len(data) > 1 else 0
            label = data[2 : 2 + size]
            rest = data[2 + size :]
            if not label or len(label) != size:
                raise WireError("label", "a label header without its label")
        check_label(label, self._config)
        return label, rest


def compound(*parts: bytes) -> bytes:
    """Combine encoded messages into a compound. Raises LimitExceeded if there are too many or one is too long."""
    if len(parts) > limits.COMPOUND_MAX:
        raise LimitExceeded("parts", f"{len(parts)} messages in one compound")
    sizes = [len(part) for part in parts]
    if max(sizes, default=0) > limits.PART_MAX:
        raise LimitExceeded("size", f"a message of {max(sizes)} bytes in a compound")
    lengths = b"".join(size.to_bytes(2, "big") for size in sizes)
    return b"".join((bytes((COMPOUND, len(parts))), lengths, *parts))

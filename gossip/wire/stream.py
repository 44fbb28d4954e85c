"""TCP streams: an incremental parser and an encoder. A stream carries one message in each direction.

From outside to inside: label (sent only by the client), encryption, compression, message. Only encrypted frames have
a length prefix; in other streams, the end of the message is found by parsing it.
"""

from typing import Final

from moot.gossip.config import WireConfig
from moot.gossip.errors import CryptoError, LimitExceeded, WireError
from moot.gossip.join_failure import FailureKind, JoinFailure
from moot.gossip.messages.member import Member
from moot.gossip.messages.serf import SerfPushPull
from moot.gossip.messages.swim import Ack, ErrorReply, Ping, PushPull, StreamMessage, User
from moot.gossip.wire import codec, limits, lzw
from moot.gossip.wire.codec import ACK, COMPRESS, ENCRYPT, ERROR, HAS_LABEL, PING, PUSH_PULL, USER
from moot.gossip.wire.keyring import BLOCK_SIZE, OVERHEAD, Keyring
from moot.gossip.wire.pack import Cursor, DecodeCache, Slices, as_fields, flag, i64, pack, unpack_small
from moot.gossip.wire.packet import check_label, compressed, label_header, lzw_data
from moot.gossip.wire.serf_codec import decode_serf, read_state

FIRST_BYTES: Final = frozenset({PING, ACK, PUSH_PULL, USER, ERROR, HAS_LABEL, ENCRYPT, COMPRESS})
"""The bytes that a gossip stream can start with. Any other first byte indicates a different protocol."""
LENGTH_SIZE: Final = 4

member_cache = DecodeCache(lambda data: codec.MEMBER.read(unpack_small(data)), limits.MEMBER_CACHE_MAX)


class StreamReader:
    """Parses the message that a stream carries in one direction.

    Set `expect_label` if the peer is the client, which sends the label first. The input and its decompressed content
    are limited to 20 MiB each. The decoded message may take several times as much memory; see `memory_used`.
    Call `close` if the message may stay incomplete.
    """

    def __init__(self, config: WireConfig, keyring: Keyring | None, *, expect_label: bool) -> None:
        self._config = config
        self._keyring = keyring
        self._expect_label = expect_label
        self._cursor = Cursor(waits=True)
        """The cursor for the current layer: first the raw stream, then the decrypted or decompressed content."""
        self._parser = self._message()
        self.label = config.label
        """The client's label, which also authenticates encrypted frames in both directions."""
        self.kind: int | None = None
        """The type byte of the message, once label, encryption and compression have been removed."""
        self.errors: list[WireError] = []
        """Errors for the invalid parts that were skipped, such as a member, an event or Serf's state."""

    @property
    def memory_used(self) -> int:
        """Approximate memory use of the unfinished message in bytes."""
        return self._cursor.memory_used

    @property
    def needs_data(self) -> bool:
        """Whether `parse` ran out of input, as opposed to pausing for other tasks."""
        return self._cursor.needs_data

    def feed(self, data: bytes) -> StreamMessage | None:
        """Add bytes and parse as far as possible without pausing. This can take seconds for the largest messages."""
        self.add(data)
        message = self.parse()
        while message is None and not self.needs_data:
            message = self.parse()
        return message

    def add(self, data: bytes) -> None:
        self._cursor.feed(data)

    def parse(self) -> StreamMessage | None:
        """Parse for a millisecond or two. Returns the message when it is complete, and ignores bytes after it.

        If the result is None and `needs_data` is false, call `parse` again. After a WireError the reader is unusable.
        """
        try:
            next(self._parser)
        except StopIteration as stop:
            message: StreamMessage = stop.value
            return message
        if self.needs_data and self._cursor.received > limits.STREAM_MAX + limits.STREAM_FRAMING_MAX:
            raise LimitExceeded("stream", f"more than {limits.STREAM_MAX} bytes")
        return None

    def close(self) -> None:
        """Free the input and the unfinished message. `label`, `kind` and `errors` stay available."""
        self._parser.close()  # the generator refers to this reader, and so forms a cycle until it ends
        self._cursor = Cursor()

    def _byte(self) -> Slices[int]:
        return (yield from self._cursor.take(1))[0]

    def _add_error(self, error: WireError) -> None:
        if len(self.errors) < limits.STREAM_ERRORS_MAX:
            self.errors.append(error.without_traceback())

    def _message(self) -> Slices[StreamMessage]:
        kind = yield from self._byte()
        if self._expect_label:
            self.label = b""
            if kind == HAS_LABEL:
                self.label = yield from self._cursor.take((yield from self._byte()))
                if not self.label:
                    raise WireError("label", "a label header without its label")
                kind = yield from self._byte()
            check_label(self.label, self._config)
        if kind == ENCRYPT:
            kind = yield from self._decrypt()
        elif self._keyring is not None and self._config.verify_incoming:
            raise CryptoError("plain", "the stream is not encrypted")
        if kind == COMPRESS:
            kind = yield from self._decompress()
        self.kind = kind
        if kind == PUSH_PULL:
            return (yield from self._push_pull())
        if kind == USER:
            return (yield from self._user())
        if kind not in (PING, ACK, ERROR):
            raise WireError("type", f"message type {kind} on a stream")
        message = codec.LAYOUTS[kind].read((yield from self._cursor.value()))
        assert isinstance(message, Ping | Ack | ErrorReply)
        return message

    def _decrypt(self) -> Slices[int]:
        """Decrypt the frame. Returns the type byte of its content."""
        if self._keyring is None:
            raise CryptoError("sealed", "the stream is encrypted, but this agent has no key")
        length = yield from self._cursor.take(LENGTH_SIZE)
        size = int.from_bytes(length, "big")
        if size > limits.STREAM_MAX:
            raise LimitExceeded("stream", f"a frame of {size} bytes")
        encrypted = yield from self._cursor.take(size)
        header = bytes((ENCRYPT,)) + length
        try:
            self._cursor = Cursor(self._keyring.decrypt(encrypted, header + self.label))
        except CryptoError:
            if self._expect_label or not self.label:
                raise
            # memberlist before 0.3 knows no labels, and replies to ours with an error that is encrypted without it
            self._keyring.decrypt(encrypted, header)
            raise WireError("label", "the peer does not support labels") from None
        return (yield from self._byte())

    def _decompress(self) -> Slices[int]:
        """Decompress the message. Returns the type byte of its content."""
        fields = yield from self._cursor.structure({b"Algo": self._cursor.value, b"Buf": self._cursor.byte_string})
        data = lzw_data(fields)
        cursor = self._cursor = Cursor()
        cursor.overhead = len(data) + lzw.TABLE_SIZE_MAX
        for index, chunk in enumerate(lzw.decompress_chunks(data, limits.STREAM_MAX)):
            cursor.feed(chunk)
            if index:  # no pause after the first chunk, so that a small message is parsed in one call
                yield
        cursor.overhead = 0
        return (yield from self._byte())

    def _push_pull(self) -> Slices[PushPull]:
        header = as_fields((yield from self._cursor.value()), codec.HEADER_KEYS)
        count = i64(header, b"Nodes")
        state_size = i64(header, b"UserStateLen")
        if not 0 <= count <= limits.NODES_MAX:
            raise LimitExceeded("nodes", f"a push/pull of {count} members")
        if not 0 <= state_size <= limits.STREAM_MAX:
            raise LimitExceeded("state", f"a state of {state_size} bytes")
        members: list[Member] = []

        def add(raw: bytes) -> None:
            try:
                members.append(member_cache[raw])
            except WireError as error:
                self._add_error(error)

        self._cursor.expect(count, limits.MEMBER_SIZE_MIN)
        yield from self._cursor.for_each(count, add, limits.MEMBER_OVERHEAD)
        return PushPull(flag(header, b"Join"), members, (yield from self._state(state_size)) if state_size else None)

    def _state(self, size: int) -> Slices[SerfPushPull | None]:
        """Read Serf's state. An invalid state is recorded as an error, but does not invalidate the members."""
        yield from self._cursor.end_after(size)
        self._cursor.overhead += size  # the decoded strings need about as much memory as the encoded state
        try:
            return (yield from read_state(self._cursor, self._add_error))
        except WireError as error:
            self._add_error(error)
            return None

    def _user(self) -> Slices[User]:
        header = as_fields((yield from self._cursor.value()), (b"UserMsgLen",))
        size = i64(header, b"UserMsgLen")
        # Deviation: memberlist accepts up to 20 MiB, but neither it nor Serf sends user messages over TCP.
        if not 0 <= size <= limits.USER_MAX:
            raise LimitExceeded("user", f"a user message of {size} bytes")
        raw = yield from self._cursor.take(size)
        return User(decode_serf(raw), raw)


def frame(message: StreamMessage, config: WireConfig, keyring: Keyring | None, *, dialer: bool) -> bytes:
    """Encode a message for a stream. `dialer` is true for the client, which sends the label first."""
    return wrap_content(encode_content(message, config), config, keyring, dialer=dialer)


def encode_content(message: StreamMessage, config: WireConfig) -> bytes:
    """Encode a message without encryption and label. The result may be reused for several streams."""
    data = codec.encode(message)
    if isinstance(message, User):  # on a stream, a user message has a length header after the type byte
        data = data[:1] + pack({b"UserMsgLen": len(data) - 1}) + data[1:]
    return compressed(data) if config.compress else data


def wrap_content(data: bytes, config: WireConfig, keyring: Keyring | None, *, dialer: bool) -> bytes:
    """Add encryption and the label to the output of `encode_content`."""
    if keyring is not None and config.verify_outgoing:
        # the length is authenticated, so it must be known before encryption
        padding = 0 if config.encryption_version == 1 else BLOCK_SIZE - len(data) % BLOCK_SIZE
        header = bytes((ENCRYPT,)) + (OVERHEAD[1] + len(data) + padding).to_bytes(LENGTH_SIZE, "big")
        data = header + keyring.encrypt(data, header + config.label, config.encryption_version)
    return label_header(config.label) + data if dialer else data


_TEXTS: Final = {
    "sealed": "Remote state is encrypted and encryption is not configured",
    "plain": "Encryption is configured but remote state is not encrypted",
    "no-key": "No installed keys could decrypt the message",
    "stream": f"Remote node state is larger than limit ({limits.STREAM_MAX})",
}


def error_text(error: WireError) -> str:
    """The text for an ErrorReply. Uses the wording of memberlist 0.2 if that release has an equivalent error."""
    return _TEXTS.get(error.kind, str(error))


def read_failure(error: WireError) -> JoinFailure:
    """The failure of an exchange whose reply cannot be decrypted or decoded."""
    if not isinstance(error, CryptoError):
        return JoinFailure(FailureKind.OTHER, error_text(error))
    return JoinFailure(FailureKind.NOT_ENCRYPTED if error.kind == "plain" else FailureKind.KEY, error_text(error))

"""Describes memberlist's datagrams and streams as text, whatever their label. The data is untrusted."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from moot.common.text import count
from moot.gossip.config import WireConfig
from moot.gossip.errors import CryptoError, WireError
from moot.gossip.messages.swim import IndirectPing, Ping
from moot.gossip.sim.trace import describe
from moot.gossip.wire.keyring import NONCE_SIZE, Keyring
from moot.gossip.wire.packet import DecodedPacket, PacketCodec
from moot.gossip.wire.stream import StreamReader
from moot.lab.network.rewriting import looks_encrypted, split_label

ANY_LABEL: Final = WireConfig(verify_label=False)
PARSE_STEPS_MAX: Final = 25
"""Limits the time for one stream to about 50 ms, which is enough for the push/pull of any local cluster."""


class Decoder:
    """Decodes plain messages, and those that one of the keys decrypts."""

    def __init__(self, keys: Sequence[bytes]) -> None:
        self._keyring = Keyring(keys, nonce=lambda: bytes(NONCE_SIZE)) if keys else None  # it never encrypts

    def datagram(self, data: bytes) -> str:
        packet = self._decode(data)
        if packet is None:
            return _undecoded(data, "encrypted" if looks_encrypted(data) else "not memberlist's protocol")
        parts = [describe(message) for message in packet.messages]
        if packet.errors or not parts:
            parts.append(count(len(packet.errors), "invalid message"))
        return "; ".join(parts)

    def is_readable(self, datagram: bytes) -> bool:
        packet = self._decode(datagram)
        return packet is not None and bool(packet.messages)

    def _decode(self, data: bytes) -> DecodedPacket | None:
        if self._keyring is not None:
            with suppress(WireError):
                return PacketCodec(ANY_LABEL, self._keyring).decode(data)
        try:
            packet = PacketCodec(ANY_LABEL, None).decode(data)
        except WireError:
            return None
        # The versions of the encryption are also the types of pings, so some ciphertexts decode as an empty ping.
        is_empty_ping = any(isinstance(ping, Ping | IndirectPing) and not ping.node for ping in packet.messages)
        return None if is_empty_ping and looks_encrypted(data) else packet

    def stream(self, data: bytes, reply_to: bytes | None = None) -> str:
        """Describe a request, or the reply to the request `reply_to`, whose label is needed to decrypt it."""
        label, _ = split_label(reply_to or b"")
        config = WireConfig(label=label, verify_label=False, verify_incoming=False)
        reader = StreamReader(config, self._keyring, expect_label=reply_to is None)
        reader.add(data)
        try:
            for _ in range(PARSE_STEPS_MAX):
                if (message := reader.parse()) is not None:
                    return describe(message)
                if reader.needs_data:
                    return _undecoded(data, "incomplete")
        except CryptoError:
            return _undecoded(data, "encrypted")
        except WireError:
            return _undecoded(data, "not memberlist's protocol")
        return _undecoded(data, "too large to decode")


def _undecoded(data: bytes, reason: str) -> str:
    return f"{count(len(data), 'byte')}, {reason}"

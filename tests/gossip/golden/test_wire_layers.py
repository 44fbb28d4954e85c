"""Layers around messages compared with the bytes of the Go libraries: LZW, CRC, AES-GCM, labels, streams."""

import pytest

from moot.gossip.config import WireConfig
from moot.gossip.errors import CryptoError
from moot.gossip.messages.swim import ErrorReply, Ping, PushPull, Suspect, User
from moot.gossip.wire import lzw
from moot.gossip.wire.codec import decode, encode
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.pack import unpack
from moot.gossip.wire.packet import PacketCodec, compressed, lzw_data
from moot.gossip.wire.serf_codec import decode_serf
from moot.gossip.wire.stream import frame
from tests.gossip.golden.wire_vectors import assert_same, describe, vectors
from tests.support.wire import PLAIN, read

MEMBERLIST = vectors("memberlist_messages")
LZW = vectors("lzw")
ENCRYPTION = vectors("encryption")
STREAMS = vectors("streams")
LABELS = vectors("labels")

COMPRESSING = WireConfig(compress=True)


def keyring(key_hex: str, nonce: bytes) -> Keyring:
    return Keyring([bytes.fromhex(key_hex)], lambda: nonce)


@pytest.mark.parametrize("name", ["compound_ping_suspect", "compressed_compound", "crc_compound"])
def test_a_compound_under_its_layers_is_read_and_written_like_the_real_one(name: str) -> None:
    data = bytes.fromhex(MEMBERLIST[name]["hex"])
    codec = PacketCodec(PLAIN, None)
    decoded = codec.decode(data)
    assert not decoded.errors
    assert [type(message) for message in decoded.messages] == [Ping, Suspect]
    encoded = codec.encode(decoded.messages, crc=name == "crc_compound")
    if name == "compressed_compound":
        # Compression makes this packet longer, so the codec sends it uncompressed.
        assert compressed(encoded) == data
        assert PacketCodec(COMPRESSING, None).encode(decoded.messages, crc=False) == encoded
    else:
        assert encoded == data


def test_a_user_message_under_crc_and_compression_is_read_and_written_like_the_real_one() -> None:
    vector = MEMBERLIST["crc_compressed_user"]
    codec = PacketCodec(COMPRESSING, None)
    (message,) = codec.decode(bytes.fromhex(vector["hex"])).messages
    assert isinstance(message, User)
    assert encode(message) == bytes.fromhex(vector["decoded"]["inner"]["decompressed_hex"])
    assert codec.encode([message], crc=True) == bytes.fromhex(vector["hex"])


@pytest.mark.parametrize("name", sorted(LZW))
def test_lzw_expands_and_gives_the_bytes_of_go(name: str) -> None:
    body, plain = unpack(bytes.fromhex(LZW[name]["hex"])[1:]), bytes.fromhex(LZW[name]["plaintext_hex"])
    assert lzw.decompress(lzw_data(body), len(plain)) == plain
    assert isinstance(body, dict)
    assert lzw.compress(plain) == body[b"Buf"]


@pytest.mark.parametrize("name", sorted(ENCRYPTION))
def test_a_payload_is_decrypted_and_encrypted_to_the_same_bytes_with_its_nonce(name: str) -> None:
    vector = ENCRYPTION[name]
    encrypted, plain = bytes.fromhex(vector["hex"]), bytes.fromhex(vector["plaintext_hex"])
    aad = bytes.fromhex(vector.get("aad_hex", ""))
    keys = keyring(vector["key_hex"], encrypted[1:13])
    assert keys.decrypt(encrypted, aad) == plain
    assert keys.encrypt(plain, aad, version=encrypted[0]) == encrypted
    with pytest.raises(CryptoError, match="no installed key"):
        keys.decrypt(encrypted, aad + b"x")


@pytest.mark.parametrize("name", ["label_udp_plain", "label_udp_encrypted"])
def test_a_labelled_packet_is_read_and_written_like_the_real_one(name: str) -> None:
    vector = LABELS[name]
    data = bytes.fromhex(vector["hex"])
    label = vector["label"].encode()
    keys = keyring(vector["key_hex"], data[len(label) + 3 :][:12]) if "key_hex" in vector else None
    codec = PacketCodec(WireConfig(label=label), keys)
    decoded = codec.decode(data)
    assert decoded.messages == [decode(bytes.fromhex(vector["plaintext_hex"]))]
    assert codec.encode(decoded.messages, crc=False) == data
    assert len(data) == len(bytes.fromhex(vector["plaintext_hex"])) + codec.overhead


@pytest.mark.parametrize("name", ["label_stream_plain_ping", "label_stream_encrypted"])
def test_a_labelled_stream_is_read_and_written_like_the_real_one(name: str) -> None:
    vector = LABELS[name]
    data = bytes.fromhex(vector["hex"])
    config = WireConfig(label=vector["label"].encode())
    keys = keyring(vector["key_hex"], data[12:24]) if "key_hex" in vector else None
    message = read(data, config, keys)
    assert message == decode(bytes.fromhex(vector["plaintext_hex"]))
    assert frame(message, config, keys, dialer=True) == data
    assert frame(message, config, keys, dialer=False) == data[6:]


@pytest.mark.parametrize("name", [name for name in STREAMS if name.startswith("push_pull")])
def test_a_push_pull_is_read_and_written_like_the_real_one(name: str) -> None:
    data = bytes.fromhex(STREAMS[name]["hex"])
    keys = keyring(STREAMS[name]["key_hex"], data[6:18]) if data[0] == 0x0A else None
    # The state in these vectors is not Serf's. That is reported, but the members are still valid.
    state = b"" if name == "push_pull_plain_no_user_state" else b"user-state"
    message = read(data, PLAIN, keys, errors="state" if state else "")
    assert isinstance(message, PushPull)
    assert (message.join, message.state) == ("join" in name or "compressed" in name, None)
    for recorded, member in zip(STREAMS["push_pull_plain_join"]["decoded"]["states"], message.members, strict=True):
        assert_same(recorded, describe(member))
    compress = "compressed" in name and not name.endswith("false")
    config = WireConfig(compress=compress, encryption_version=data[5] if keys else 1)
    assert frame(PushPull(message.join, message.members, state), config, keys, dialer=True) == data


def test_user_messages_and_errors_on_streams_are_read_and_written_like_real_ones() -> None:
    body = bytes.fromhex(STREAMS["user_msg_stream"]["decoded"]["body_hex"])
    error = ErrorReply("Encryption is configured but remote state is not encrypted")
    for name, message in (("user_msg_stream", User(decode_serf(body), body)), ("err_stream", error)):
        data = bytes.fromhex(STREAMS[name]["hex"])
        assert read(data) == message
        assert frame(message, PLAIN, None, dialer=True) == data

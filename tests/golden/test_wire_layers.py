"""Layers around messages compared with the bytes of the Go libraries: LZW, CRC, AES-GCM, labels, streams."""

import pytest

from moot.gossip.config import WireConfig
from moot.gossip.errors import CryptoError
from moot.gossip.pack import unpack
from moot.gossip.record import Address
from moot.gossip.swim.members import Status
from moot.gossip.swim.messages import ErrorReply, Ping, PushPull, Suspect, User
from moot.gossip.wire import lzw
from moot.gossip.wire.codec import decode, encode
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.packet import PacketCodec, compressed, lzw_data
from moot.gossip.wire.stream import StreamReader, frame
from tests.golden.wire_vectors import assert_same, describe, vectors
from tests.unit.wire.test_stream import read

MEMBERLIST = vectors("memberlist_messages")
LZW = vectors("lzw")
ENCRYPTION = vectors("encryption")
STREAMS = vectors("streams")
LABELS = vectors("labels")

PLAIN = WireConfig()
COMPRESSING = WireConfig(compress=True)
UNUSED = bytes(12)


def keyring(key_hex: str, nonce: bytes = UNUSED) -> Keyring:
    return Keyring([bytes.fromhex(key_hex)], lambda: nonce)


@pytest.mark.parametrize("name", ["compound_ping_suspect", "compressed_compound", "crc_compound"])
def test_a_compound_under_its_layers_is_read_and_written_like_the_real_one(name: str) -> None:
    data = bytes.fromhex(MEMBERLIST[name]["hex"])
    codec = PacketCodec(PLAIN, None)
    opened = codec.decode(data)
    assert not opened.errors
    assert [type(message) for message in opened.messages] == [Ping, Suspect]
    ours = codec.encode(opened.messages, crc=name == "crc_compound")
    if name == "compressed_compound":
        # compressed it is longer than plain, so a packet would go out plain
        assert compressed(ours) == data
        assert PacketCodec(COMPRESSING, None).encode(opened.messages, crc=False) == ours
    else:
        assert ours == data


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
    opened = codec.decode(data)
    assert opened.messages == [decode(bytes.fromhex(vector["plaintext_hex"]))]
    assert codec.encode(opened.messages, crc=False) == data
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


PUSH_PULLS = [name for name in STREAMS if name.startswith("push_pull")]


@pytest.mark.parametrize("name", PUSH_PULLS)
def test_a_push_pull_is_read_and_written_like_the_real_one(name: str) -> None:
    vector = STREAMS[name]
    keys = keyring(vector["key_hex"]) if "key_hex" in vector else None
    reader = StreamReader(PLAIN, keys, expect_label=True)
    message = reader.feed(bytes.fromhex(vector["hex"]))
    assert isinstance(message, PushPull)
    first, second = message.members
    assert (first.name, first.address, first.status) == ("node-a", Address.parse("127.0.1.1", 7946), Status.ALIVE)
    assert (second.name, second.incarnation, second.status) == ("node-b", 4, Status.LEFT)
    assert message.join is ("join" in name or "compressed" in name)
    # the state in these vectors is not Serf's: the error is reported, and the members are still valid
    faults = [] if name == "push_pull_plain_no_user_state" else ["state"]
    assert [error.kind for error in reader.errors] == faults
    assert message.state is None
    data = bytes.fromhex(vector["hex"])
    encrypted = data[0] == 0x0A
    keys = keyring(vector["key_hex"], data[6:18]) if encrypted else None
    config = WireConfig(
        compress="compressed" in name and not name.endswith("false"), encryption_version=data[5] if encrypted else 1
    )
    state = b"" if name == "push_pull_plain_no_user_state" else b"user-state"
    assert frame(PushPull(message.join, message.members, state), config, keys, dialer=True) == data


def test_a_user_message_has_a_header_with_its_length_on_a_stream() -> None:
    vector = STREAMS["user_msg_stream"]
    data = bytes.fromhex(vector["hex"])
    message = read(data)
    assert isinstance(message, User)
    assert message.raw == bytes.fromhex(vector["decoded"]["body_hex"])
    assert frame(message, PLAIN, None, dialer=True) == data


def test_an_error_reply_is_read_and_written_like_the_real_one() -> None:
    data = bytes.fromhex(STREAMS["err_stream"]["hex"])
    message = read(data)
    assert message == ErrorReply("Encryption is configured but remote state is not encrypted")
    assert frame(message, PLAIN, None, dialer=False) == data


def test_the_decoded_push_pull_has_the_recorded_fields() -> None:
    vector = STREAMS["push_pull_plain_join"]
    found = describe(read(bytes.fromhex(vector["hex"])))
    assert_same(vector["decoded"], found)
    states = found["states"]
    assert isinstance(states, list)
    for recorded, state in zip(vector["decoded"]["states"], states, strict=True):
        assert_same(recorded, state)

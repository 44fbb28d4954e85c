"""Keyring: key operations, encryption and padding."""

import pytest

from moot.gossip.errors import CryptoError, KeyringError
from tests.support.wire import ring

A, B, C = b"a" * 16, b"b" * 24, b"c" * 32


def test_keys_are_added_once_made_primary_and_removed() -> None:
    keys = ring(A, B, A)
    assert (keys.keys, keys.primary) == ([A, B], A)
    for change, key, expected in (
        (keys.add, C, [A, B, C]),
        (keys.add, A, [A, B, C]),
        (keys.use, C, [C, A, B]),
        (keys.remove, B, [C, A]),
        (keys.remove, B, [C, A]),
    ):
        change(key)
        assert keys.keys == expected
    with pytest.raises(CryptoError):
        keys.decrypt(ring(B).encrypt(b"text"))
    with pytest.raises(KeyringError, match="at least one key"):
        ring()


@pytest.mark.parametrize("size", [0, 1, 15, 17, 33])
def test_a_key_of_another_size_is_refused(size: int) -> None:
    with pytest.raises(KeyringError, match="key size must be 16, 24 or 32 bytes"):
        ring(A).add(bytes(size))


@pytest.mark.parametrize("plain", [b"", b"\x00" * 16, b"\x11" * 32, b"x" * 15 + b"\x02", b"\x10" * 15])
def test_wrong_padding_under_the_right_key_is_a_crypto_error(plain: bytes) -> None:
    encrypted = b"\x00" + ring(A).encrypt(plain)[1:]
    with pytest.raises(CryptoError):
        ring(A).decrypt(encrypted)


def test_an_invalid_version_or_length_is_refused_before_any_key_is_tried() -> None:
    encrypted = ring(A).encrypt(b"")
    assert ring(A).decrypt(encrypted) == b""
    for junk in (b"", b"\x02" + encrypted[1:], encrypted[:-1], b"\x00" + encrypted[1:] + bytes(15)):
        with pytest.raises(CryptoError, match=r"unknown encryption version|too short"):
            ring(A).decrypt(junk)

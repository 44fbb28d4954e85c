"""Keyring: AES-GCM encryption with several keys. The primary key encrypts; all keys are tried for decryption.

`cryptography` is imported only when the first keyring is created, which saves 6 MB of memory in unencrypted pools.
"""

import hashlib
from base64 import b64decode
from collections.abc import Callable, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final

from moot.gossip.errors import CryptoError, KeyringError
from moot.gossip.wire.limits import KEY_SIZES, KEYS_MAX, TRIED_BYTES_MAX

if TYPE_CHECKING:
    pass

NONCE_SIZE: Final = 12
TAG_SIZE: Final = 16
BLOCK_SIZE: Final = 16
OVERHEAD: Final = {0: 1 + NONCE_SIZE + BLOCK_SIZE + TAG_SIZE, 1: 1 + NONCE_SIZE + TAG_SIZE}
"""Maximum number of bytes that encryption adds, by version: 45 with padding, 29 without."""


def decode_key(text: str) -> bytes:
    """Decode a base64 gossip key. Raises ValueError, whose message never contains the key."""
    try:
        key = b64decode(text, validate=True)
    except ValueError:
        raise ValueError("Invalid encryption key: it is not base64; `moot keygen` prints a valid one") from None
    if len(key) not in KEY_SIZES:
        raise ValueError(
            f"Invalid encryption key: it has {len(key)} bytes, not 16, 24 or 32; `moot keygen` prints a valid one"
        )
    return key


def key_id(key: bytes) -> str:
    """A fingerprint that identifies a key without revealing it."""
    return hashlib.sha256(key).hexdigest()[:8]


class Keyring:
    """One or more keys for packets and streams.

    `nonce` returns 12 random bytes at each call (`os.urandom` in an agent, a seeded generator in a simulation). A
    nonce must never repeat under the same key. The error messages match memberlist's.
    """

    def __init__(self, keys: Sequence[bytes], nonce: Callable[[], bytes]) -> None:
        if not keys:
            raise KeyringError("a keyring needs at least one key")
        from cryptography.exceptions import InvalidTag
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._new_cipher = AESGCM
        self._wrong_key = InvalidTag
        self._nonce = nonce
        self._ciphers: dict[bytes, AESGCM] = {}  # decryption tries the keys in this order, the primary first
        for key in keys:
            self.add(key)

    @property
    def keys(self) -> list[bytes]:
        """All keys, the primary one first."""
        return list(self._ciphers)

    @property
    def primary(self) -> bytes:
        """The key that encrypts outgoing messages."""
        return next(iter(self._ciphers))

    def copy(self) -> Keyring:
        """A keyring with the same keys, which can be changed without affecting this one."""
        return Keyring(self.keys, self._nonce)

    def add(self, key: bytes) -> None:
        """Install a key. If it is installed already, its position does not change."""
        if len(key) not in KEY_SIZES:
            raise KeyringError("key size must be 16, 24 or 32 bytes")
        if key not in self._ciphers:
            if len(self._ciphers) >= KEYS_MAX:
                raise KeyringError(f"the keyring is full ({KEYS_MAX} keys)")
            self._ciphers[key] = self._new_cipher(key)

    def use(self, key: bytes) -> None:
        """Make an installed key the primary one."""
        if key not in self._ciphers:
            raise KeyringError("Requested key is not in the keyring")
        self._ciphers = {key: self._ciphers[key], **self._ciphers}

    def remove(self, key: bytes) -> None:
        """Remove a key. Does nothing if it is not installed. The primary key cannot be removed."""
        if key == self.primary:
            raise KeyringError("Removing the primary key is not allowed")
        self._ciphers.pop(key, None)

    def encrypt(self, plaintext: bytes, aad: bytes = b"", version: int = 1) -> bytes:
        """Encrypt with the primary key.

        Returns the version byte, nonce, ciphertext and tag. Version 0 pads to whole blocks.
        """
        nonce = self._nonce()
        assert len(nonce) == NONCE_SIZE, f"a nonce of {len(nonce)} bytes"
        if version == 0:
            padding = BLOCK_SIZE - len(plaintext) % BLOCK_SIZE
            plaintext = plaintext + bytes((padding,)) * padding
        cipher = self._ciphers[self.primary]
        return bytes((version,)) + nonce + cipher.encrypt(nonce, plaintext, aad)

    def decrypt(self, encrypted: bytes, aad: bytes = b"") -> bytes:
        """Decrypt with the first key that works. Raises CryptoError.

        For large messages, `TRIED_BYTES_MAX` limits how many keys are tried. Deviation: the padding of version 0 is
        verified, whereas memberlist trusts the last padding byte and may crash.
        """
        if not encrypted or encrypted[0] not in OVERHEAD:
            raise CryptoError("crypto", "unknown encryption version")
        version = encrypted[0]
        if len(encrypted) < OVERHEAD[version]:
            raise CryptoError("crypto", f"the encrypted message is too short ({len(encrypted)} bytes)")
        nonce = encrypted[1 : 1 + NONCE_SIZE]
        body = encrypted[1 + NONCE_SIZE :]
        for cipher in islice(self._ciphers.values(), TRIED_BYTES_MAX // len(encrypted)):
            try:
                plaintext = cipher.decrypt(nonce, body, aad)
            except self._wrong_key:
                continue
            return plaintext if version == 1 else _unpadded(plaintext)
        raise CryptoError("no-key", "no installed key decrypts the message")


def _unpadded(plaintext: bytes) -> bytes:
    """Remove PKCS#7 padding of 1 to 16 bytes. Raises CryptoError if it is invalid."""
    padding = plaintext[-1] if plaintext else 0
    if not 1 <= padding <= BLOCK_SIZE or plaintext[-padding:] != bytes((padding,)) * padding:
        raise CryptoError("crypto", "wrong padding")
    return plaintext[:-padding]

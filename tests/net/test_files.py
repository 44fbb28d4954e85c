"""Files are replaced completely or not at all."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from moot.gossip.errors import ConfigError, KeyringError
from moot.gossip.net.files import load_keys, replace_file, save_keys
from moot.gossip.net.settings import NodeSettings
from moot.gossip.wire.keyring import Keyring

OLD, NEW = bytes(16), bytes(range(16))


def keyring_at(path: Path) -> Keyring:
    keyring = NodeSettings(name="a", keys=(OLD,), keyring_file=path).keyring()
    assert keyring is not None
    return keyring


def test_replacing_a_link_replaces_its_target(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    target, link = tmp_path / "data" / "keyring", tmp_path / "keyring"
    link.symlink_to("data/keyring")
    replace_file(link, b"one")
    replace_file(link, b"two", 0o640)
    assert link.is_symlink()
    assert target.read_bytes() == b"two"
    assert target.stat().st_mode & 0o777 == 0o640
    assert os.listdir(tmp_path / "data") == ["keyring"]


@pytest.mark.parametrize("step", ["fchmod", "fsync", "replace"])
def test_a_change_that_cannot_be_saved_changes_neither_file_nor_keyring(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    keyring = keyring_at(tmp_path / "keyring")
    keyring.add(NEW)
    monkeypatch.setattr(os, step, Mock(side_effect=OSError(28, "No space left on device")))
    for change in (keyring.use, keyring.remove):
        with pytest.raises(KeyringError, match="keyring file not written: No space left on device"):
            change(NEW)
    monkeypatch.undo()
    assert keyring.keys == load_keys(tmp_path / "keyring") == [OLD, NEW]
    assert os.listdir(tmp_path) == ["keyring"]


def test_a_folder_that_cannot_be_read_does_not_matter(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real_open = os.open

    def forbidden(path: Path, flags: int, mode: int = 0o777) -> int:
        if flags & os.O_DIRECTORY:
            raise PermissionError(13, "Permission denied")
        return real_open(path, flags, mode)

    monkeypatch.setattr(os, "open", forbidden)
    save_keys(tmp_path / "keyring", [NEW])
    assert load_keys(tmp_path / "keyring") == [NEW]


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("n" * 300, "File name too long"),
        ("file/keyring", "Not a directory"),
        ("pipe", "not a regular file"),
    ],
)
def test_an_unusable_keyring_file_is_named(tmp_path: Path, name: str, message: str) -> None:
    (tmp_path / "file").touch()
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(ConfigError, match=f"keyring file {tmp_path}/{name}: {message}"):
        keyring_at(tmp_path / name)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("{", "not a JSON array of base64 keys"),
        ("7", "not a JSON array of base64 keys"),
        ('["!!!!"]', "not a JSON array of base64 keys"),
        ("[" * 60_000, "not a JSON array of base64 keys"),
        ("[]", "0 keys, must be from 1 to 256"),
        ('["AAAA"]', "key 1 has 3 bytes, must be 16, 24 or 32"),
        (" " * 70_000, "larger than 65536 bytes"),
    ],
)
def test_invalid_contents_of_a_keyring_file_are_described(tmp_path: Path, content: str, message: str) -> None:
    path = tmp_path / "keyring"
    path.write_text(content)
    with pytest.raises(ConfigError, match=f"keyring file {path}: {message}"):
        load_keys(path)

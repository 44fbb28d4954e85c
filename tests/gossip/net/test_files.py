"""Files are replaced completely or not at all."""

import os
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from moot.common.errors import ConfigError
from moot.gossip.net.disk.files import load_keys, remove_leftovers, replace_file, save_keys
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
def test_a_failed_write_leaves_only_the_old_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str) -> None:
    save_keys(tmp_path / "keyring", [OLD])
    with monkeypatch.context() as patched:
        patched.setattr(os, step, Mock(side_effect=OSError(28, "No space left on device")))
        with pytest.raises(OSError, match="No space left on device"):
            save_keys(tmp_path / "keyring", [NEW])
    assert load_keys(tmp_path / "keyring") == [OLD]
    assert os.listdir(tmp_path) == ["keyring"]


@pytest.mark.slow
def test_the_temporary_file_of_a_killed_process_is_removed_at_the_next_start(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    link = tmp_path / "link"
    link.symlink_to("data/keyring")
    save_keys(link, [OLD])
    code = "import os, moot.gossip.net.disk.files as files\nos.fsync = lambda _: os.kill(os.getpid(), 9)\n"
    subprocess.run([sys.executable, "-c", f"{code}files.save_keys('{link}', [bytes(32)])"], check=False)
    assert len(os.listdir(tmp_path / "data")) == 2
    assert keyring_at(link).keys == [OLD]
    assert os.listdir(tmp_path / "data") == ["keyring"]


def test_similar_files_are_not_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("a.b.new", "a.b.old.new", "a.b.20261224.new", "a.b.1.new.bak", "axb.1.new", "ba.b.1.new"):
        (tmp_path / name).touch()
    (tmp_path / "a.b.2.new").mkdir()
    (tmp_path / "a.b.3.new").symlink_to("a.b.new")
    before = set(tmp_path.iterdir())
    remove_leftovers(tmp_path / "a.b")
    assert set(tmp_path.iterdir()) == before

    (tmp_path / "a.b.4.new").touch()
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    remove_leftovers(tmp_path / "a.b")
    assert (tmp_path / "a.b.4.new").exists()


def test_a_file_that_is_being_written_is_not_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "fsync", lambda _: remove_leftovers(tmp_path / "keyring"))
    save_keys(tmp_path / "keyring", [NEW])
    assert load_keys(tmp_path / "keyring") == [NEW]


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

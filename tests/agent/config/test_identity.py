"""The identity of an agent: its node id, addresses, files and tags."""

import base64
import errno
import ipaddress
import os
import uuid
from pathlib import Path

import pytest

from moot.agent.config import Config
from moot.agent.config.identity import (
    advertised_address,
    clean_directory,
    keyring_file,
    lock_directory,
    node_id,
    node_settings,
    overruled_key,
    reloaded_tags,
)
from moot.agent.config.loading import load
from moot.common.errors import ConfigError
from moot.gossip.address import Address
from moot.gossip.net.disk.files import save_keys
from moot.gossip.wire.keyring import key_id

OLD, NEW = bytes(range(32)), bytes(range(100, 132))
KEY = base64.b64encode(OLD).decode()
HERE = Address(bytes(4), 1)


def settings(**options: str) -> Config:
    return load(options={key.replace("__", "."): value for key, value in options.items()})


# ---- the node id


def test_a_node_id_is_created_once_and_only_its_owner_reads_it(tmp_path: Path) -> None:
    with lock_directory(tmp_path / "data"):
        created = node_id(tmp_path / "data")
    assert uuid.UUID(created)
    assert node_id(tmp_path / "data") == created
    (file,) = (tmp_path / "data").iterdir()
    assert (file.name, file.stat().st_mode & 0o777) == ("node-id", 0o600)
    assert file.parent.stat().st_mode & 0o777 == 0o700


def test_a_node_id_is_on_the_disk_before_it_has_its_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[str] = []
    fsync, replace = os.fsync, os.replace

    def noted_fsync(fd: int) -> None:
        calls.append("sync directory" if os.path.isdir(f"/proc/self/fd/{fd}") else "sync file")
        fsync(fd)

    def noted_replace(old: Path, new: Path) -> None:
        calls.append("replace")
        replace(old, new)

    monkeypatch.setattr(os, "fsync", noted_fsync)
    monkeypatch.setattr(os, "replace", noted_replace)
    node_id(tmp_path)
    assert calls == ["sync file", "replace", "sync directory"]


@pytest.mark.parametrize("call", ["fsync", "replace"])
def test_a_full_disk_leaves_no_half_of_a_node_id(tmp_path: Path, call: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, call, full)
    with pytest.raises(ConfigError, match=f"data directory {tmp_path}: No space left on device; use a different"):
        node_id(tmp_path)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("content", [b"", b"junk", b"\xff\xfe"])
def test_a_broken_node_id_is_an_error_that_names_the_file(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "node-id").write_bytes(content)
    with pytest.raises(ConfigError, match=r"node-id (contains no UUID; remove the file|is not UTF-8)"):
        node_id(tmp_path)


def test_paths_that_cannot_be_directories_are_errors(tmp_path: Path) -> None:
    (tmp_path / "serf").touch()
    with (
        pytest.raises(ConfigError, match="serf: File exists; use a different --data-dir"),
        lock_directory(tmp_path / "serf"),
    ):
        pass
    for options in ({"moot__keyring_file": "x" * 300}, {"data_dir": f"/{'x' * 300}"}):
        with pytest.raises(ConfigError, match=r"keyring file .*: File name too long"):
            keyring_file(settings(**options, server__encrypt=KEY))


# ---- addresses


@pytest.mark.parametrize(
    ("options", "addresses"),
    [
        ({"bind_addr": "0.0.0.0"}, ["10.1.2.3:99"] * 3),
        ({"bind_addr": "::"}, ["10.1.2.3:99"] * 3),
        ({"bind_addr": "127.0.0.2"}, ["127.0.0.2:99"] * 3),
        (
            {"bind_addr": "0.0.0.0", "advertise__serf": "192.168.9.9:1", "advertise__rpc": "192.168.9.8"},
            ["192.168.9.9:99", "192.168.9.8:4647", "192.168.9.9:1"],
        ),
        (
            {"bind_addr": "127.0.0.2", "advertise__serf": "192.168.9.9:1"},
            ["127.0.0.2:99", "127.0.0.2:99", "192.168.9.9:1"],
        ),
    ],
    ids=["all addresses", "all IPv6 addresses", "one address", "advertised", "advertised for one service"],
)
def test_services_that_listen_everywhere_are_advertised_at_a_private_address(
    options: dict[str, str], addresses: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("moot.gossip.net.interfaces.usable_addresses", lambda: [ipaddress.IPv4Address("10.1.2.3")])
    config = settings(**options)
    assert [str(advertised_address(config, service, 99)) for service in ("http", "rpc", "serf")] == addresses


# ---- snapshot and keyring


def test_snapshot_and_keyring_are_in_the_data_directory_unless_configured(tmp_path: Path) -> None:
    assert keyring_file(settings(data_dir=str(tmp_path))) is None
    created = node_settings(settings(data_dir=str(tmp_path), server__encrypt=KEY), HERE, "")
    folder = tmp_path / "moot"
    assert (created.snapshot, created.keyring_file) == (folder / "local.snapshot", folder / "local.keyring")
    assert str(OLD)[2:-1] not in repr(created)
    given = settings(data_dir=str(tmp_path), moot__snapshot="my.snapshot", moot__keyring_file="my.keyring")
    created = node_settings(given, HERE, "")
    assert (created.snapshot, created.keyring_file) == (Path("my.snapshot"), Path("my.keyring"))


def test_consuls_keyring_in_the_same_data_directory_is_not_used(tmp_path: Path) -> None:
    config = settings(data_dir=str(tmp_path))
    (tmp_path / "serf").mkdir()
    save_keys(tmp_path / "serf" / "local.keyring", [OLD])
    assert keyring_file(config) is None


def test_temporary_files_are_removed_from_the_agents_folder(tmp_path: Path) -> None:
    for name in ("node-id", "local.keyring", "local.snapshot", "notes"):
        (tmp_path / f"{name}.123.new").touch()
    clean_directory(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["notes.123.new"]


def test_a_keyring_file_overrules_the_configured_key(tmp_path: Path) -> None:
    path = tmp_path / "moot" / "local.keyring"
    path.parent.mkdir()
    config = settings(data_dir=str(tmp_path), server__encrypt=KEY)
    assert overruled_key(config) is None  # there is no file yet
    save_keys(path, [OLD, NEW])
    assert overruled_key(config) is None
    save_keys(path, [NEW, OLD])
    warning = str(overruled_key(config))
    expected = f"the configured key {key_id(OLD)} is not used, because {path} has the primary key {key_id(NEW)}"
    assert expected in warning
    assert KEY not in warning
    keyring = node_settings(settings(data_dir=str(tmp_path)), HERE, "").keyring()
    assert keyring is not None
    assert keyring.keys == [NEW, OLD]


# ---- tags


@pytest.mark.parametrize(
    ("current", "before", "after", "expected"),
    [
        ({"a": "1"}, {"a": "1"}, {"a": "2"}, {"a": "2"}),
        ({"a": "1", "b": "1"}, {"a": "1", "b": "1"}, {"b": "1"}, {"b": "1"}),
        ({"a": "1", "mine": "x"}, {"a": "1"}, {"a": "2"}, {"a": "2", "mine": "x"}),
        ({"a": "live"}, {"a": "1"}, {"a": "1"}, {"a": "live"}),
        ({"a": "live"}, {"a": "1"}, {"a": "2"}, {"a": "2"}),
        ({"a": "live"}, {"a": "1"}, {}, {}),
        ({}, {"a": "1"}, {"a": "1"}, {}),
        ({"a": "live"}, {}, {"a": "1"}, {"a": "1"}),
    ],
)
def test_a_reload_changes_the_tags_whose_settings_have_changed(
    current: dict[str, str], before: dict[str, str], after: dict[str, str], expected: dict[str, str]
) -> None:
    assert reloaded_tags(current, before, after) == expected

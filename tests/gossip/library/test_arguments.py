"""The arguments of `moot.member`."""

import base64
import socket
from pathlib import Path
from typing import Any

import pytest

import moot
from moot.gossip.library.arguments import bind_host, read_advertise, read_targets
from moot.gossip.serf.pools import PoolKind
from tests.gossip.library.members import local_member, names, read_until
from tests.support.processes import Net

KEY = b"0123456789abcdef"


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"name": ""}, moot.ConfigError, "name must be 1 to 128 bytes"),
        ({"join": "10.0.0.1"}, TypeError, "join must be a list"),
        ({"join": iter(["x"])}, TypeError, "join must be a list"),
        ({"join": ["10.0.0.1:http"]}, moot.ConfigError, "join: '10.0.0.1:http'"),
        ({"tags": {"weight": 1}}, TypeError, r"tags\['weight'\] must be str, not int"),
        ({"tags": {"long": "x" * 600}}, moot.ConfigError, "limit of 512 bytes"),
        ({"tags": {"role": "nomad"}}, moot.ConfigError, "role=nomad is not allowed in a serf pool"),
        ({"tags": {"region": "eu"}, "pool": "nomad"}, moot.ConfigError, "itself sets the tag region"),
        ({"keys": KEY}, TypeError, "keys must be a list"),
        ({"keys": ["secret!"]}, moot.ConfigError, "keys: .* not base64"),
        ({"keys": [b"short"]}, moot.ConfigError, "keys: a raw key must have"),
        ({"bind": 5}, TypeError, "bind must be str"),
        ({"bind": "127.0.0.1:7946"}, moot.ConfigError, "bind must be an IP address without a port"),
        ({"port": 70_000}, moot.ConfigError, "port must be from 0 to 65535"),
        ({"advertise": "0.0.0.0"}, moot.ConfigError, "advertise must be an IP address"),
        ({"advertise": "::ffff:0.0.0.0"}, moot.ConfigError, "advertise must be an IP address"),
        ({"advertise": "example.com:80"}, moot.ConfigError, "advertise must be an IP address"),
        ({"label": "x" * 256}, moot.ConfigError, "label must not exceed"),
        ({"pool": "consul"}, moot.ConfigError, "pool must be 'serf' or 'nomad'"),
        ({"profile": "fast"}, moot.ConfigError, "profile must be"),
        ({"snapshot": "/nonexistent/snapshot"}, moot.ConfigError, "snapshot must be a file in an existing directory"),
        ({"join": ["192.0.2.1"]}, moot.JoinRefused, "advertises the loopback address"),
    ],
)
def test_wrong_arguments_are_named(options: dict[str, Any], error: type[Exception], message: str) -> None:
    with pytest.raises(error, match=message), local_member(**{"name": "a", **options}):
        pytest.fail("the block has started")


@pytest.mark.parametrize(
    ("join", "advertise", "expected"),
    [
        ([], None, "0.0.0.0"),
        (["127.77.0.1", "localhost:9000", "seed/127.0.0.2", "App.Localhost."], None, "127.0.0.1"),
        (["::1", "[::1]:9000"], None, "::1"),
        (["::ffff:127.0.0.1"], None, "127.0.0.1"),
        (["localhost", "10.0.0.1"], None, "0.0.0.0"),
        (["127.example.com"], None, "0.0.0.0"),
        (["localhost"], "10.0.0.1", "0.0.0.0"),
        ([], "127.0.0.5:9000", "127.0.0.5"),
    ],
)
def test_the_default_bind_address(join: list[str], advertise: str | None, expected: str) -> None:
    assert bind_host(None, read_advertise(advertise), read_targets("join", join, "serf")) == expected


@pytest.mark.parametrize(
    ("lab_host", "bind", "targets", "expected"),
    [
        ("127.9.0.2", None, [], "127.9.0.2"),
        ("127.9.0.2", None, ["127.9.0.1:7946"], "127.9.0.2"),
        ("127.9.0.2", "127.0.0.1", [], "127.0.0.1"),
        ("0.0.0.0", None, ["localhost:7946"], "127.0.0.1"),
    ],
)
def test_in_the_lab_the_default_is_the_address_of_the_host(
    lab_host: str, bind: str | None, targets: list[str], expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MOOT_LAB_HOST", lab_host)
    assert bind_host(bind, None, targets) == expected


@pytest.mark.live
@pytest.mark.parametrize(("pool", "port"), [("serf", 7946), ("nomad", 4648)])
def test_members_meet_at_the_default_port_and_only_the_first_needs_it(pool: PoolKind, port: int) -> None:
    host = Net().host()
    with moot.member("a", bind=host, pool=pool) as a, moot.member("b", bind=host, join=[host], pool=pool) as b:
        assert a.address == f"{host}:{port}" != b.address
        assert names(b.members()) == ["a", "b"]


@pytest.mark.live
def test_a_port_that_was_chosen_or_is_advertised_is_never_replaced() -> None:
    host = Net().host()
    with socket.create_server((host, 7946)):
        for membership in (moot.member("a", bind=host, port=7946), moot.member("a", advertise=f"{host}:7946")):
            with pytest.raises(moot.ConfigError, match="address already in use"):
                membership.start()
    with local_member("a", advertise="127.0.0.9:9000") as a:
        assert a.address == a.members()[0].address == "127.0.0.9:9000"


@pytest.mark.live
def test_keys_and_labels_keep_pools_apart() -> None:
    with local_member("a", keys=[base64.b64encode(KEY).decode()], label="blue") as a:
        with pytest.raises(moot.JoinRefused, match="check `keys`"):
            local_member("b", a, label="blue").start()
        with local_member("b", keys=[KEY], label="green") as b, pytest.raises(moot.JoinFailed, match="check `label`"):
            b.join([a.address])
        with local_member("b", a, keys=[KEY], label="blue") as b:
            assert names(b.members()) == ["a", "b"]


@pytest.mark.slow
@pytest.mark.live
def test_a_snapshot_brings_a_restarted_member_back(tmp_path: Path) -> None:
    with local_member("a") as a:
        with local_member("b", a, snapshot=tmp_path / "snapshot"):
            pass
        with local_member("b", snapshot=str(tmp_path / "snapshot")) as b:
            read_until(b.watch(), "joined", "a")

"""Which members each kind of pool admits, and how the members of Consul are treated."""

from itertools import combinations

import pytest

from moot.common.errors import ConfigError
from moot.gossip.config import LAN, WireConfig
from moot.gossip.messages.member import Member
from moot.gossip.serf.members import MemberStatus, encode_tags
from moot.gossip.serf.pools import (
    PoolKind,
    check_own_tags,
    is_nomad_server,
    nomad_guard,
    pool_label,
    pool_wire,
    serf_guard,
)
from moot.gossip.swim.events import MergeRefused
from tests.support.serf import SerfDriver, push_pull
from tests.support.swim import address, alive, member

SERVER = {"role": "nomad", "port": "4647", "build": "1.8.0", "region": "global", "dc": "dc1", "vsn": "1"}
CONSUL_CLIENT = {"role": "node", "dc": "dc1", "vsn": "2", "vsn_min": "2", "vsn_max": "3"}
CONSUL_SERVER = {**CONSUL_CLIENT, "role": "consul", "port": "8300"}
BUILDS = ("0.5.5dev", "1.1.2", "1.8.0-beta.1", "1.8.0+ent", "v1.2", "1.9.0-dev", "1.7.0-rc.1+ent", "2")


def server(name: str) -> Member:
    return member(name, meta=encode_tags(SERVER))


@pytest.mark.parametrize(
    ("key", "valid", "invalid"),
    [
        ("role", ("nomad",), ("consul", "")),
        ("port", ("1",), ("http", "")),
        ("build", BUILDS, ("", "latest", "1.2.")),
        ("vsn", ("-1",), ("one",)),
        ("expect", ("3",), ("3.5",)),
        ("raft_vsn", ("2",), ("x",)),
        ("bootstrap", ("1",), ()),
    ],
)
def test_the_tags_of_a_nomad_server(key: str, valid: tuple[str, ...], invalid: tuple[str, ...]) -> None:
    assert all(is_nomad_server(SERVER | {key: value}) for value in valid)
    assert not any(is_nomad_server(SERVER | {key: value}) for value in invalid)
    without = {name: value for name, value in SERVER.items() if name != key}
    assert is_nomad_server(without) is (key not in ("role", "port", "build"))


def test_a_join_is_refused_if_one_member_is_not_a_server() -> None:
    node = SerfDriver(tags=SERVER, guard=nomad_guard)
    node.sync(push_pull({"s1": 3}, ltime=50), [server("s1"), member("plain"), member("other")], join=True)
    assert [refused.reason for refused in node.take(MergeRefused)] == ["member 'plain' is not a server"]
    assert (node.status("s1"), node.clock()) == (None, 1)
    node.sync(push_pull({"s1": 3}), [server("s1")], join=True)
    assert node.status("s1") is MemberStatus.ALIVE


def test_gossip_about_a_member_that_is_not_a_server_is_refused() -> None:
    node = SerfDriver(tags=SERVER, guard=nomad_guard)
    meta = encode_tags(SERVER)
    node.receive(alive("plain"), alive("unversioned", meta=meta, versions=b""), alive("s1", meta=meta))
    assert [listed.name for listed in node.serf.members()] == ["me", "s1"]
    assert node.serf.counters.guard_refusals == 2
    node = SerfDriver(guard=serf_guard)
    node.receive(alive("plain", versions=b""))
    assert node.status("plain") is MemberStatus.ALIVE


@pytest.mark.parametrize(
    ("name", "tags", "is_admitted"),
    [
        ("s1.global", SERVER, False),
        ("web", {"role": "nomad"}, True),
        ("web.dc1", {"role": "web", "dc": "dc1"}, True),
        ("c1", CONSUL_SERVER, True),
        ("c1.dc1", {**CONSUL_SERVER, "wan_join_port": "8302"}, True),
        ("c1.dc1", CONSUL_SERVER, False),
    ],
    ids=["Nomad", "only the role", "only the name", "Consul's LAN", "Consul's LAN with a long name", "Consul's WAN"],
)
def test_a_serf_pool_refuses_pools_of_servers(name: str, tags: dict[str, str], is_admitted: bool) -> None:
    assert (serf_guard([member("plain"), member(name, meta=encode_tags(tags))]) is None) is is_admitted


@pytest.mark.parametrize(
    ("pool", "given", "used"), [("nomad", "", "moot"), ("nomad", "east", "east"), ("serf", "", "")]
)
def test_a_nomad_pool_always_sends_a_label(pool: PoolKind, given: str, used: str) -> None:
    assert pool_wire(pool, WireConfig(label=given.encode())).label.decode() == pool_label(pool, given) == used


def test_a_member_may_have_some_tags_of_a_consul_server_but_not_all() -> None:
    tags = {"role": "consul", "port": "8300", "vsn": "2"}
    for omitted in tags:
        check_own_tags("serf", {key: value for key, value in tags.items() if key != omitted})
    with pytest.raises(ConfigError, match="not allowed together"):
        check_own_tags("serf", tags)


@pytest.mark.parametrize("tags", [CONSUL_SERVER, CONSUL_CLIENT, SERVER])
def test_a_serf_pool_admits_all_tags_that_a_member_may_set(tags: dict[str, str]) -> None:
    for size in range(len(tags) + 1):
        for subset in map(dict, combinations(tags.items(), size)):
            if serf_guard([member("db.dc1", meta=encode_tags(subset))]):
                with pytest.raises(ConfigError):
                    check_own_tags("serf", subset)


@pytest.mark.parametrize("key", ["expect", "raft_vsn", "vsn"])
def test_a_member_may_not_set_a_tag_for_which_a_nomad_pool_would_refuse_it(key: str) -> None:
    check_own_tags("nomad", {**SERVER, key: "3"})
    check_own_tags("serf", {key: "1.2"})
    with pytest.raises(ConfigError, match=f"the tag {key} must be an integer"):
        check_own_tags("nomad", {**SERVER, key: "1.2"})


@pytest.mark.parametrize(
    ("tags", "is_proven"),
    [
        ({**CONSUL_CLIENT, "role": "web"}, True),
        ({"role": "node", "vsn": "2"}, True),
        (CONSUL_SERVER, False),
        (CONSUL_CLIENT, False),
    ],
)
def test_closed_ports_prove_no_crash_of_a_consul_agent(tags: dict[str, str], is_proven: bool) -> None:
    node, meta = SerfDriver(), encode_tags(tags)
    node.receive(alive("b", at=address(2), meta=meta))
    for _ in range(LAN.crash_evidence_intervals + 1):
        node.serf.on_refused(node.now, address(2), "packet")
        node.serf.on_refused(node.now, address(2), "stream")
        node.run(LAN.probe_interval)
    assert node.serf.counters.crashes_proven == is_proven

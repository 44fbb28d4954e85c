"""Which members are Nomad servers, and may be in a pool of servers."""

import pytest

from moot.gossip.serf.members import MemberStatus, encode_tags, is_nomad_server, nomad_guard
from moot.gossip.swim.events import MergeRefused
from moot.gossip.swim.members import Member
from tests.support.serf import SerfDriver, push_pull
from tests.support.swim import alive, member

SERVER = {"role": "nomad", "port": "4647", "build": "1.8.0", "region": "global", "dc": "dc1", "vsn": "1"}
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
    node = SerfDriver()
    node.receive(alive("plain", versions=b""))
    assert node.status("plain") is MemberStatus.ALIVE

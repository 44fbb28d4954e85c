"""What large clusters need: a list instead of joins, more than one network of addresses, and enough open files."""

import resource
from pathlib import Path

import pytest

from moot.common.errors import ConfigError
from moot.gossip.address import Address
from moot.gossip.serf.snapshot import replay
from moot.lab.cluster.client import Cluster, find
from moot.lab.history.records import Introduced
from moot.lab.language.spec import build_spec
from moot.lab.network import addresses
from moot.lab.network.addresses import AddressAllocator
from moot.lab.programs.moot.snapshots import forget_members
from tests.cli.commands import moot
from tests.support.agents import do, reach
from tests.support.processes import until
from tests.support.stopping import low_networks_taken

pytestmark = pytest.mark.usefixtures("own_state_folder")


def release(allocator: AddressAllocator) -> None:
    """As when the supervisor exits."""
    for claim in allocator._claims:
        claim.close()


def test_addresses_continue_in_another_network_also_after_a_stop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(addresses, "NETWORKS", ["127.41.201", "127.41.202", "127.41.203"])
    allocator = AddressAllocator(avoid=["127.41.202.1"])
    endpoints = {f"a-{number}": allocator.next(f"a-{number}", {}) for number in range(1, 255)}
    assert [endpoints[name].host for name in ("a-252", "a-253")] == ["127.41.201.252", "127.41.203.1"]
    with pytest.raises(ConfigError, match=r"another cluster is using the addresses 127\.41\.203\.0/24"):
        AddressAllocator(former={"a-253": endpoints["a-253"]})
    release(allocator)

    again = AddressAllocator(former=endpoints)
    assert again.next("a-7", {"dns": 28_600}) == (endpoints.pop("a-7").host, {"dns": 28_600})
    assert {name: again.next(name, {}) for name in endpoints} == endpoints
    assert again.next("new", {}).host == "127.41.203.3"
    release(again)


def test_a_cluster_that_would_run_out_of_files_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1024, 1024))
    with pytest.raises(ConfigError, match="needs 1564 open files, but `ulimit -Hn` allows only 1024"):
        Cluster.start(build_spec(size=500), "large")


def test_a_snapshot_keeps_its_clocks_and_the_members_of_others(tmp_path: Path) -> None:
    snapshot = tmp_path / "snapshot"
    snapshot.write_text("alive: a 127.0.0.1:1\nalive: other 127.0.0.1:2\n# moot failed: b 127.0.0.2:1\nclock: 7\n")
    forget_members(snapshot, lambda address: address.port == 1)
    left = replay([snapshot.read_bytes()], rejoin_after_leave=False)
    assert (left.alive, left.failed, left.clock) == ({"other": Address.parse("127.0.0.1", 2)}, {}, 7)


@pytest.mark.slow
@pytest.mark.live
def test_a_cluster_starts_from_a_list_again_after_a_stop() -> None:
    with low_networks_taken(100):
        started = moot("cluster", "up", "4", "--start", "list", "--tag", "rack=7", "--clients", "1", "--detach")
    try:
        assert "(started from a list of members, without joins)" in started.stdout, started
        assert find().status().agents[0].host == "127.77.100.1"
        snapshot = Path(find().status().directory) / "moot-2.snapshot"
        until(lambda: "alive: moot-4.global" in snapshot.read_text(), "a snapshot with the list")
        do(find(), "kill 4")
        assert moot("cluster", "stop").returncode == 0
        assert moot("cluster", "start").returncode == 0

        cluster = find()
        (introduced,) = cluster.history().of(Introduced)
        assert list(introduced.members) == ["moot-1", "moot-2", "moot-3"]
        assert "join completed" not in moot("cluster", "logs", "2").stdout
        do(cluster, "start 4")
        reach(cluster, "agreed")
        assert moot("members", "--address", "2", "--json").stdout.count('"rack"') == 4
    finally:
        moot("cluster", "down")

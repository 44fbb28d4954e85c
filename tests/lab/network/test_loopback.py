"""The faults that the loopback network refuses, because they could not take effect."""

from unittest.mock import Mock, patch

import pytest

from moot.lab.cluster.status import ClusterAgent
from moot.lab.language.errors import Refused, Unsupported
from moot.lab.language.operations import Fault
from moot.lab.language.syntax import parse_operation
from moot.lab.network.loopback import Loopback
from tests.support.agents import do, run_cluster

MEMBERS = [
    ClusterAgent("a", "a", "moot", "", {"gossip": 7946}, applies_faults=True),
    ClusterAgent("b", "b", "moot", "", {"gossip": 7946}, applies_faults=True),
    ClusterAgent("c", "c", "serf", "", {"gossip": 7946}),
]


def check(text: str) -> None:
    fault = parse_operation(text)
    assert isinstance(fault, Fault)
    with patch("moot.lab.network.loopback.AddressAllocator"):
        Loopback(Mock(), Mock()).check(fault, MEMBERS)


@pytest.mark.parametrize("text", ["cut a>c", "reject c>a", "cut a", "loss 1%", "partition a b", "slow a,c 1s"])
def test_a_fault_that_involves_another_program_is_refused(text: str) -> None:
    with pytest.raises(Unsupported, match=r"involves c, which runs serf.*--network namespaces"):
        check(text)


@pytest.mark.parametrize("text", ["cut a<>b", "mtu 1280 a>b", "slow a 1s", "slow c off", "flood c"])
def test_other_faults_are_accepted(text: str) -> None:
    check(text)


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder", "serf_binary")
def test_another_program_is_added_only_if_no_active_fault_involves_it() -> None:
    with run_cluster(size=2, pool="serf") as cluster:
        do(cluster, "delay 1ms 1>2")
        do(cluster, "loss 1% 1")
        with pytest.raises(Refused, match="end the active fault first: `loss 1% moot-1` involves moot-3"):
            do(cluster, "add serf")
        assert len(cluster.status().agents) == 2
        do(cluster, "heal loss")
        do(cluster, "add serf")

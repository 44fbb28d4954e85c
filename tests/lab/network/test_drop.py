"""A drop keeps its messages from a member on every network, or is an error."""

import json
from base64 import b64encode
from pathlib import Path

import pytest

from moot.lab.history.records import Seen
from moot.lab.language.errors import ClusterError, Refused, Unsupported
from moot.lab.language.views import Status
from moot.testing import BlockingCluster, SimulatedCluster
from tests.support.processes import TIMEOUT, until
from tests.support.simulated import do, scenario_of

KEY = b64encode(bytes(range(32))).decode()


def leave_unannounced(cluster: BlockingCluster | SimulatedCluster) -> None:
    """Member 2 hears that member 3 is gone, but not its intent, even under a key that is newer than the drop."""
    cluster.do("drop leave-intent all>2")
    cluster.do("drop join-intent all>2")
    cluster.do("heal drop join-intent")
    cluster.do("key install second")
    cluster.do("key use second")
    cluster.do("leave 3")
    cluster.until(lambda views: views["moot-2"]["moot-3"] is not Status.ALIVE, TIMEOUT)
    leaving = {seen.observer for seen in cluster.history().of(Seen) if seen.status is Status.LEAVING}
    assert leaving == {"moot-1", "moot-3"}


def test_a_drop_in_the_simulator() -> None:
    with SimulatedCluster(3, encrypt=True) as cluster:
        leave_unannounced(cluster)


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
def test_a_drop_on_the_loopback_network() -> None:
    with BlockingCluster(3, encrypt=True) as cluster:
        leave_unannounced(cluster)


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder", "user_namespaces")
def test_a_drop_in_namespaces() -> None:
    with BlockingCluster(3, encrypt=True, network="namespaces") as cluster:
        leave_unannounced(cluster)


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder", "user_namespaces", "serf_binary")
def test_a_key_that_the_lab_does_not_know_is_an_error(tmp_path: Path) -> None:
    config = tmp_path / "serf.json"
    config.write_text(json.dumps({"encrypt_key": KEY}))
    with BlockingCluster(2, program="serf") as cluster:
        cluster.do("drop suspect")
        cluster.do(f"add 2 alone config {config}")
        cluster.do("join 3 4")
        until(lambda: bool(cluster.cluster.status().warnings), "the switch has seen their gossip")
        with pytest.raises(ClusterError, match=r"let messages pass, because moot-[34] encrypts"):
            cluster.history()
        with pytest.raises(Refused, match="a key that the lab does not know"):
            cluster.do("drop alive")
        with pytest.raises(Unsupported, match="a key that the lab does not know"):  # `allow_failure` would hide it
            cluster.cluster.check_scenario(scenario_of(do("drop alive")))

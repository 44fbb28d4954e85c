"""The pytest plugin: fixtures that start clusters. It imports nothing from moot until a test uses one of them.

`@pytest.mark.moot(5, profile="lan")` configures a test's cluster. It takes the arguments of the fixture's class.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from moot.lab.testing.asynchronous import LocalCluster
    from moot.lab.testing.processes import BlockingCluster
    from moot.lab.testing.simulated import SimulatedCluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "moot(size, **options): configure the cluster that moot's fixtures start")


@pytest.fixture
def moot_blocking_cluster(request: pytest.FixtureRequest) -> "Iterator[BlockingCluster]":
    """A `moot.testing.BlockingCluster` whose agents have all seen each other."""
    from moot.lab.testing.processes import BlockingCluster

    marker = request.node.get_closest_marker("moot")
    with BlockingCluster(*marker.args, **marker.kwargs) if marker else BlockingCluster() as cluster:
        yield cluster


@pytest.fixture
def moot_cluster(moot_blocking_cluster: "BlockingCluster") -> "LocalCluster":
    """A `moot.testing.LocalCluster` that wraps `moot_blocking_cluster` for trio or asyncio tests."""
    from moot.lab.testing.asynchronous import LocalCluster

    return LocalCluster.of(moot_blocking_cluster)


@pytest.fixture
def moot_simulated_cluster(request: pytest.FixtureRequest) -> "Iterator[SimulatedCluster]":
    """A `moot.testing.SimulatedCluster` whose agents have all seen each other."""
    from moot.lab.testing.simulated import SimulatedCluster

    marker = request.node.get_closest_marker("moot")
    with SimulatedCluster(*marker.args, **marker.kwargs) if marker else SimulatedCluster() as cluster:
        yield cluster

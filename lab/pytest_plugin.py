"""The pytest plugin: fixtures that start clusters. It imports almost nothing until a test uses one of them.

`@pytest.mark.moot(5, profile="lan")` configures a test's cluster. It takes the arguments of the fixture's class.
If a test fails, its report shows the operations and final views of all real clusters, and their runs are kept.
"""

import inspect
import shutil
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from moot.lab.testing.watchers import WATCHERS, WatchedCluster

if TYPE_CHECKING:
    from moot.lab.testing.asynchronous import LocalCluster
    from moot.lab.testing.processes import BlockingCluster
    from moot.lab.testing.simulated import SimulatedCluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "moot(size, **options): configure the cluster that moot's fixtures start")


class _FailedRuns:
    """Implements `Watcher`, and adds the runs of a test that fails to its report."""

    def __init__(self, folders: pytest.TempPathFactory) -> None:
        self._folders = folders
        self._running: list[WatchedCluster] = []
        self._saved: dict[Path, str] = {}
        """The text for the report, by the folder of each run that has been saved since the last report."""

    def on_start(self, cluster: WatchedCluster) -> None:
        self._running.append(cluster)

    def on_end(self, cluster: WatchedCluster) -> None:
        """Always save the run, because the test may still fail after the cluster's `with` block."""
        if cluster in self._running:  # otherwise it was started before the first test
            self._running.remove(cluster)
            self._save(cluster)

    def _save(self, cluster: WatchedCluster) -> None:
        with suppress(OSError):  # a full disk must not fail the test, or end the whole test run
            folder = self._folders.mktemp("moot-run")
            self._saved[folder] = f"The run could not be saved in {folder}"
            self._saved[folder] = cluster.save_run(folder)

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)  # the older kind of wrapper, which pytest 7 knows too
    def pytest_runtest_makereport(self) -> Generator[None, Any, None]:
        report = (yield).get_result()
        if report.failed:
            for cluster in self._running:
                self._save(cluster)
            report.sections += [("moot cluster", text) for text in self._saved.values()]
        else:
            for folder in self._saved:
                shutil.rmtree(folder, ignore_errors=True)
        self._saved.clear()


@pytest.fixture(scope="session", autouse=True)
def _moot_failed_runs(request: pytest.FixtureRequest) -> Iterator[None]:
    plugins = request.config.pluginmanager
    if plugins.has_plugin("tmpdir"):
        WATCHERS.append(_FailedRuns(request.getfixturevalue("tmp_path_factory")))
        plugins.register(WATCHERS[-1])
    yield
    WATCHERS.clear()


@pytest.fixture
def moot_cluster(request: pytest.FixtureRequest) -> "Iterator[BlockingCluster]":
    """A `moot.testing.BlockingCluster` whose agents have all seen each other."""
    from moot.lab.testing.processes import BlockingCluster

    marker = request.node.get_closest_marker("moot")
    with BlockingCluster(*marker.args, **marker.kwargs) if marker else BlockingCluster() as cluster:
        yield cluster


@pytest.fixture
def moot_async_cluster(request: pytest.FixtureRequest) -> "LocalCluster":
    """A `moot.testing.LocalCluster` that wraps `moot_cluster` for trio or asyncio tests."""
    from moot.lab.testing.asynchronous import LocalCluster

    if not _is_async(request.function):
        pytest.fail(
            f"{request.node.name} is not async, so it cannot await moot_async_cluster; use moot_cluster",
            pytrace=False,
        )
    return LocalCluster.of(request.getfixturevalue("moot_cluster"))


def _is_async(test: Callable[..., object]) -> bool:
    """Plugins may have wrapped the test in a plain function that runs their event loop."""
    return inspect.iscoroutinefunction(inspect.unwrap(test, stop=inspect.iscoroutinefunction))


@pytest.fixture
def moot_simulated_cluster(request: pytest.FixtureRequest) -> "Iterator[SimulatedCluster]":
    """A `moot.testing.SimulatedCluster` whose agents have all seen each other."""
    from moot.lab.testing.simulated import SimulatedCluster

    marker = request.node.get_closest_marker("moot")
    with SimulatedCluster(*marker.args, **marker.kwargs) if marker else SimulatedCluster() as cluster:
        yield cluster

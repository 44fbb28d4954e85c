"""The pytest plugin: fixtures that start clusters. It imports almost nothing until a test uses one of them.

`@pytest.mark.moot(5, profile="lan")` configures a test's cluster. It takes the arguments of the fixture's class.
If a test fails, pytest shows the operations and final views of its clusters, and the path of a report on each.
"""

from __future__ import annotations  # pytest up to 8.4.0 evaluates them

import inspect
import shlex
import shutil
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import pytest

from moot.lab.testing.watchers import WATCHERS, WatchedCluster

if TYPE_CHECKING:
    from moot.lab.testing.asynchronous import AsyncCluster
    from moot.lab.testing.real import BlockingCluster
    from moot.lab.testing.simulated import SimulatedCluster
    from moot.lab.testing.snapshot import Snapshot

RUNS_MAX = 5
"""A test that starts more clusters than this gets reports only for the last ones."""


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "moot(size, **options): configure the cluster that moot's fixtures start")


class _FailedRuns:
    """Implements `Watcher`, and adds the runs of a test that fails to its report."""

    def __init__(self, folders: pytest.TempPathFactory) -> None:
        self._folders = folders
        self._running: list[WatchedCluster] = []
        self._snapshots: list[Snapshot] = []
        """The runs that have been saved since the last report."""
        self._problems: list[str] = []

    def on_start(self, cluster: WatchedCluster) -> None:
        self._running.append(cluster)

    def on_end(self, cluster: WatchedCluster) -> None:
        """Always save the run, because the test may still fail after the cluster's `with` block."""
        if cluster in self._running:  # otherwise it was started before the first test
            self._running.remove(cluster)
            self._save(cluster)

    def _save(self, cluster: WatchedCluster) -> None:
        with self._noting_problems():
            self._snapshots.append(cluster.snapshot(self._folders.mktemp("moot-run")))
        if len(self._snapshots) > RUNS_MAX:
            shutil.rmtree(self._snapshots.pop(0).folder, ignore_errors=True)

    @contextmanager
    def _noting_problems(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # a problem such as a full disk must not fail the test, or end the whole test run
            self._problems.append(f"The report could not be written: {error!r}")

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)  # the older kind of wrapper, which pytest 7 knows too
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any]:
        report = (yield).get_result()
        if report.failed and call.excinfo is not None:
            for cluster in self._running:
                self._save(cluster)
            command = shlex.join(["pytest", item.nodeid])
            for snapshot in self._snapshots:
                with self._noting_problems():
                    _add_section(report, snapshot.report(item.name, call.excinfo.value, command))
            for problem in self._problems:
                _add_section(report, problem)
        else:
            for snapshot in self._snapshots:
                shutil.rmtree(snapshot.folder, ignore_errors=True)
        self._snapshots.clear()
        self._problems.clear()


def _add_section(report: pytest.TestReport, text: str) -> None:
    """Add the text to the traceback if there is one, because pytest's JUnit file omits a report's other sections."""
    if add_to_traceback := getattr(report.longrepr, "addsection", None):
        add_to_traceback("moot cluster", text)
    else:
        report.sections.append(("moot cluster", text))


@pytest.fixture(scope="session", autouse=True)
def _moot_failed_runs(request: pytest.FixtureRequest) -> Iterator[None]:
    plugins = request.config.pluginmanager
    if plugins.has_plugin("tmpdir"):
        WATCHERS.append(_FailedRuns(request.getfixturevalue("tmp_path_factory")))
        plugins.register(WATCHERS[-1])
    yield
    WATCHERS.clear()


@pytest.fixture
def moot_cluster(request: pytest.FixtureRequest) -> Iterator[BlockingCluster]:
    """A `moot.testing.BlockingCluster` whose members have started, and agree."""
    from moot.lab.testing.options import with_paths_from
    from moot.lab.testing.real import BlockingCluster

    marker = request.node.get_closest_marker("moot", pytest.mark.moot.mark)
    with BlockingCluster(*marker.args, **with_paths_from(request.path.parent, marker.kwargs)) as cluster:
        yield cluster


@pytest.fixture
def moot_async_cluster(request: pytest.FixtureRequest) -> AsyncCluster:
    """A `moot.testing.AsyncCluster` that wraps `moot_cluster` for trio or asyncio tests."""
    from moot.lab.testing.asynchronous import AsyncCluster

    if not _is_async(request.function):
        pytest.fail(
            f"{request.node.name} is not async, so it cannot await moot_async_cluster; use moot_cluster",
            pytrace=False,
        )
    return AsyncCluster.of(request.getfixturevalue("moot_cluster"))


def _is_async(test: Callable[..., object]) -> bool:
    """Plugins may have wrapped the test in a plain function that runs their event loop."""
    return inspect.iscoroutinefunction(inspect.unwrap(test, stop=inspect.iscoroutinefunction))


@pytest.fixture
def moot_simulated_cluster(request: pytest.FixtureRequest) -> Iterator[SimulatedCluster]:
    """A `moot.testing.SimulatedCluster` whose members have started, and agree."""
    from moot.lab.testing.simulated import SimulatedCluster

    marker = request.node.get_closest_marker("moot")
    with SimulatedCluster(*marker.args, **marker.kwargs) if marker else SimulatedCluster() as cluster:
        yield cluster

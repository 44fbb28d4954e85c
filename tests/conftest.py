"""Options and fixtures for the whole suite."""

import gc
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Generator, Iterator
from pathlib import Path
from typing import NoReturn

import pytest
from hypothesis import HealthCheck, settings

from moot.cli import main
from tests.support.chromium import EVIL, EVIL_IP, Chromium, chromium

settings.register_profile(
    "moot",
    settings.default,
    deadline=None,  # a deadline would only measure the machine's load
    suppress_health_check=[HealthCheck.too_slow],
    derandomize="MOOT_EXAMPLES" not in os.environ,  # only `make explore` looks for new examples
)
settings.load_profile("moot")

# Long files start first, so that all workers finish at about the same time. Files that mostly wait alternate with
# files that compute, to keep the cores busy.
LONG_FIRST = """
    lab/experiments lab/planted lab/runs/test_library lab/programs/test_recipe_clusters lab/runs/test_planted_bugs
    peers test_examples interop/test_serf.py cli/lab/test_swim_page gossip/sim/test_pool http/test_contract
    interop/matrix/test_gossip cli/lab/test_scenarios networks interop lab/runs gossip/serf/test_machine
    gossip/swim/test_machine gossip/library cli agent lab/page http/browsers gossip/net gossip/sim http
"""

IS_LINUX = sys.platform == "linux"
# On macOS, only the files whose paths begin like this are collected, unless others are named on the command line.
PORTABLE = """
    test_portable agent/test_handlers cli/lab/test_chaos cli/lab/test_cluster cli/lab/test_scenarios_live
    cli/lab/test_ui common gossip/golden gossip/library/test_handles gossip/library/test_lifetime
    gossip/library/test_view gossip/serf gossip/net/test_timers gossip/sim gossip/swim gossip/test_ gossip/wire
    lab/checks lab/network/test_loopback lab/supervisor/test_supervisor lab/language lab/history lab/world
    lab/interpreter lab/page/test_live lab/page/test_server lab/programs lab/test_conformance lab/testing
"""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite", action="store_true", help="regenerate golden scripts and generated docs")


def pytest_configure() -> None:
    if "LIKE_MACOS_MISSING" in os.environ and IS_LINUX:
        raise pytest.UsageError("the imitation of macOS has no effect on this Python")
    # background jobs ignore SIGINT, nohup ignores SIGHUP, and child processes would inherit that
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"  # shell examples call `moot`


def pytest_report_header() -> list[str]:
    return [] if IS_LINUX else ["macOS: only the portable tests run; the others need Linux"]


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    if IS_LINUX or not collection_path.match("test_*.py"):
        return None
    if "LIKE_MACOS_MISSING" in os.environ and "mark.macos" not in collection_path.read_text():
        return True  # `make test-like-macos` would only deselect its tests
    portable = tuple(str(Path(__file__).parent / prefix) for prefix in PORTABLE.split())
    return None if str(collection_path).startswith(portable) else True


def pytest_itemcollected(item: pytest.Item) -> None:
    if "browser" in getattr(item, "fixturenames", ()):
        item.add_marker(pytest.mark.live)


def pytest_runtest_setup(item: pytest.Item) -> None:
    needs_namespaces = "user_namespaces" in getattr(item, "fixturenames", ())
    if (needs_namespaces or item.get_closest_marker("linux")) and not IS_LINUX:
        pytest.skip("needs Linux")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector from scanning the imported modules and collected tests again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    prefixes = LONG_FIRST.split()

    def rank(item: pytest.Item) -> int:
        ranks = (index for index, prefix in enumerate(prefixes) if item.nodeid.startswith(f"tests/{prefix}"))
        return next(ranks, len(prefixes))

    items.sort(key=rank)
    gc.freeze()  # Otherwise every full garbage collection scans all modules and test items.


@pytest.fixture(scope="session", autouse=True)
def _apart_from_the_users_clusters(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Tests must neither see the user's clusters, nor replace their last runs."""
    os.environ["XDG_STATE_HOME"] = str(tmp_path_factory.mktemp("state"))
    os.environ.pop("MOOT_CLUSTER", None)


@pytest.fixture(scope="session")
def serf_binary() -> str:
    """The path of the real serf agent."""
    return require_tool("serf", "Debian's package serf")


@pytest.fixture(scope="session")
def user_namespaces() -> None:
    """For tests of clusters with `network = "namespaces"`."""
    unshare = require_tool("unshare", "Debian's package util-linux")
    probe = subprocess.run([unshare, "--map-current-user", "--net", "true"], capture_output=True, check=False)
    if probe.returncode:
        skip_or_fail(f"user namespaces are forbidden ({probe.stderr.decode().strip()})")


@pytest.fixture
def own_state_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A private state folder for the test's local clusters, which are shut down afterwards."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    yield tmp_path / "state" / "moot"
    main.run(["cluster", "down", "--all"])


@pytest.fixture
def without_coverage(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep `make coverage` out of the test's subprocesses, where it would import modules and open files."""
    monkeypatch.delenv("COVERAGE_PROCESS_CONFIG", raising=False)


@pytest.fixture
async def browser() -> AsyncIterator[Chromium]:
    """A new browser that reports errors, warnings and requests."""
    async with chromium(require_tool("chromium", "Debian's package chromium"), {EVIL: EVIL_IP}) as browser:
        for domain in ("Runtime", "Log", "Network"):
            await browser.call(f"{domain}.enable")
        yield browser


def python_examples(page: str) -> list[str]:
    """The Python code blocks of a page, such as `README.md`."""
    text = (Path(__file__).parents[1] / page).read_text()
    return re.findall(r"^```python\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def require_tool(name: str, source: str) -> str:
    """Return the path of a program. If it is missing, skip the test, or fail it if MOOT_REQUIRE_PEERS=1."""
    if path := shutil.which(name):
        return path
    skip_or_fail(f"{name} is not installed ({source})")


def skip_or_fail(reason: str) -> NoReturn:
    """Skip a test that this machine cannot run, or fail it if MOOT_REQUIRE_PEERS=1."""
    if os.environ.get("MOOT_REQUIRE_PEERS") == "1":
        pytest.fail(reason)
    pytest.skip(reason)

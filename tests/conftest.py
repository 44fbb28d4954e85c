"""Options and fixtures for the whole suite."""

import os
import shutil
import signal
from typing import NoReturn

import pytest
from hypothesis import HealthCheck, settings

# no deadlines: they would only measure the machine's load
settings.register_profile("moot", settings.default, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("moot")

# slow tests run first, so that all workers finish at about the same time
LONG_FIRST = ("interop", "cli", "agent", "api", "net", "property", "sim")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite", action="store_true", help="regenerate golden scripts and generated docs")


def pytest_configure() -> None:
    # background jobs ignore SIGINT, nohup ignores SIGHUP, and child processes would inherit that
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    def rank(item: pytest.Item) -> int:
        ranks = (index for index, folder in enumerate(LONG_FIRST) if item.nodeid.startswith(f"tests/{folder}/"))
        return next(ranks, len(LONG_FIRST))

    items.sort(key=rank)


@pytest.fixture(scope="session")
def serf_binary() -> str:
    """The path of the real serf agent."""
    return require_tool("serf", "Debian's package serf")


def require_tool(name: str, source: str) -> str:
    """Return the path of a program, or call `skip_or_fail` if it is missing."""
    return shutil.which(name) or skip_or_fail(f"{name} is not installed ({source})")


def skip_or_fail(reason: str) -> NoReturn:
    """Skip a test that this machine cannot run, or fail it if MOOT_REQUIRE_PEERS=1 (as in CI)."""
    if os.environ.get("MOOT_REQUIRE_PEERS") == "1":
        pytest.fail(reason)
    pytest.skip(reason)

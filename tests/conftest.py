"""Options and fixtures for the whole suite."""

import os
import shutil
import signal
from typing import NoReturn

import pytest
from hypothesis import HealthCheck, settings

# how long an example takes says how busy the machine is, and no more
settings.register_profile("moot", settings.default, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("moot")

# what waits for real agents goes first, so that no worker is left with it when the others have ended
LONG_FIRST = ("interop", "cli", "agent", "api", "net", "property", "sim")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite", action="store_true", help="write golden scripts anew from what happens now")


def pytest_configure() -> None:
    # what a script put into the background ignores SIGINT, and SIGHUP under nohup; so would all that tests start
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    def place(item: pytest.Item) -> int:
        found = (at for at, folder in enumerate(LONG_FIRST) if item.nodeid.startswith(f"tests/{folder}/"))
        return next(found, len(LONG_FIRST))

    items.sort(key=place)


@pytest.fixture(scope="session")
def serf_binary() -> str:
    """The real serf agent. Without it a test is skipped, but fails where MOOT_REQUIRE_PEERS=1 (as in CI)."""
    return require_tool("serf", "Debian's package serf")


def require_tool(name: str, where: str) -> str:
    """The path of a program that tests need; skips, or fails where peers are required, when it is missing."""
    path = shutil.which(name)
    if path is not None:
        return path
    skip_or_fail(f"{name} is not installed ({where})")


def skip_or_fail(reason: str) -> NoReturn:
    """Skip a test that this machine cannot run, but fail it where MOOT_REQUIRE_PEERS=1 (as in CI)."""
    if os.environ.get("MOOT_REQUIRE_PEERS") == "1":
        pytest.fail(reason)
    pytest.skip(reason)

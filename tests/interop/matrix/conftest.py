"""Runs the tests with either kind of agent acting, in plain and in encrypted pools."""

from collections.abc import Iterator

import pytest

from tests.interop.matrix.variants import KEY, SharedPool, Variant
from tests.interop.pools import SerfPool


def pytest_itemcollected(item: pytest.Item) -> None:
    for mark in (pytest.mark.slow, pytest.mark.live, pytest.mark.peer):
        item.add_marker(mark)


@pytest.fixture(params=["moot", "serf"])
def kind(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module", params=["plain", "encrypted"])
def encryption(request: pytest.FixtureRequest, serf_binary: str) -> list[str]:
    """The agents' encryption options."""
    return [f"-encrypt={KEY}"] if request.param == "encrypted" else []


@pytest.fixture
def pool(encryption: list[str]) -> Iterator[SerfPool]:
    """An empty pool, for tests that start and end agents."""
    with SerfPool(*encryption) as pool:
        yield pool


@pytest.fixture(scope="module")
def shared_pool(encryption: list[str]) -> Iterator[SharedPool]:
    with SharedPool(*encryption) as pool:
        pool.build()
        yield pool


@pytest.fixture
def variant(shared_pool: SharedPool, kind: str) -> Iterator[Variant]:
    yield Variant(shared_pool, kind)
    shared_pool.print_logs()

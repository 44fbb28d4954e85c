"""Runs the tests with either kind of agent acting, in plain and in encrypted pools."""

import tempfile
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests.interop.matrix.variants import Pools, Variant


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    acting = ["serf"] if metafunc.module.__name__.endswith("test_rpc") else ["moot", "serf"]
    metafunc.parametrize("encryption", ["plain", "encrypted"])
    metafunc.parametrize("kind", acting)


def pytest_itemcollected(item: pytest.Item) -> None:
    for mark in (pytest.mark.live, pytest.mark.peer):
        item.add_marker(mark)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    pools = item.funcargs.get("pools") if isinstance(item, pytest.Function) else None
    if report.failed and isinstance(pools, Pools):
        pools.drop_shared()  # the test may have left anything in them
    return report


@pytest.fixture(scope="package")
def pools(serf_binary: str) -> Iterator[Pools]:
    with tempfile.TemporaryDirectory(prefix="moot-test-") as folder:
        pools = Pools(Path(folder))
        try:
            yield pools
        finally:
            pools.drop_shared()


@pytest.fixture
def variant(pools: Pools, kind: str, encryption: str) -> Variant:
    return Variant(pools, kind, encryption)

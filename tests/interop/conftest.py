"""A pool of moot agents and real serf agents for each test."""

from collections.abc import Iterator

import pytest

from tests.interop.pools import SerfPool


@pytest.fixture
def pool(serf_binary: str) -> Iterator[SerfPool]:
    with SerfPool("-profile=local") as pool:
        yield pool

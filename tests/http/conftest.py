"""A fake agent, and a server for its API."""

from collections.abc import AsyncIterator

import pytest

from tests.http.fakes import FakeApiAgent, three_servers
from tests.http.servers import RunningServer, serving_api


@pytest.fixture
def agent() -> FakeApiAgent:
    return three_servers()


@pytest.fixture
async def live(agent: FakeApiAgent) -> AsyncIterator[RunningServer]:
    async with serving_api(agent) as live:
        yield live

"""A fake agent, and a server for its API."""

from collections.abc import AsyncIterator

import pytest

from tests.api.fakes import ScriptedAgent, three
from tests.api.servers import Live, serving_api


@pytest.fixture
def agent() -> ScriptedAgent:
    return three()


@pytest.fixture
async def live(agent: ScriptedAgent) -> AsyncIterator[Live]:
    async with serving_api(agent) as live:
        yield live

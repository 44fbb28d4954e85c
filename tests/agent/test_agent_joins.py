"""Joins of agents that run inside the test, with a fake resolver."""

import io
import json
import signal
from collections.abc import Iterator

import pytest
import trio

from moot.agent import joining
from moot.agent.agent import SIGNALS, Agent
from moot.agent.config.loading import load
from moot.agent.logs import Logs
from tests.support.pool import ScriptedResolver, until
from tests.support.processes import Net

SETTINGS = {"moot.pool": "serf", "moot.profile": "local", "ports.serf": 4648, "ports.http": 0, "ports.rpc": 0}


@pytest.fixture(autouse=True)
def own_signals() -> Iterator[None]:
    """Restore the signal handlers, because agents in one process overwrite each other's."""
    before = {number: signal.getsignal(number) for number in SIGNALS}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


class InProcessAgent:
    """An agent that runs in the nursery. It keeps trying to join the given addresses."""

    def __init__(
        self, nursery: trio.Nursery, host: str, *retry_join: str, retry_interval: str = "200ms", retry_max: int = 0
    ) -> None:
        settings = SETTINGS | {"name": host, "bind_addr": host, "server.retry_join": list(retry_join)}
        settings |= {"server.retry_interval": retry_interval, "server.retry_max": retry_max}
        self._stream = io.StringIO()
        logs = Logs(level="info", as_json=True, stream=self._stream)
        self.agent = Agent(load(options=settings), logs, reread=lambda: load(options=settings))
        nursery.start_soon(self.agent.run)

    def lines(self, message: str) -> list[dict[str, object]]:
        """The log lines with this text."""
        found = [json.loads(line) for line in self._stream.getvalue().splitlines()]
        return [line for line in found if line["@message"] == message]

    async def wait_for(self, message: str, count: int = 1) -> None:
        await until(lambda: len(self.lines(message)) >= count)


async def all_see(*agents: InProcessAgent) -> None:
    """Wait until these agents all list each other."""
    names = {agent.agent.settings.name for agent in agents}
    for agent in agents:
        await agent.wait_for("agent started")
    await until(lambda: all(names <= {member.name for member in agent.agent.node.members()} for agent in agents))


async def test_every_attempt_resolves_the_name_again_and_tries_all_its_addresses(nursery: trio.Nursery) -> None:
    net = Net()
    unused, used = net.host(), net.host()
    table = {"pool.example": [unused]}
    trio.socket.set_custom_hostname_resolver(ScriptedResolver(table))
    first, second = InProcessAgent(nursery, used), InProcessAgent(nursery, net.host(), "pool.example")
    await second.wait_for("join failed, trying again", 2)
    assert {line["reason"] for line in second.lines("not joined")} == {
        f"Failed to join {unused}: dial tcp {unused}:4648: connect: connection refused"
    }
    del table["pool.example"]
    await until(lambda: "Failed to resolve pool.example" in str(second.lines("not joined")[-1]["reason"]))
    table["pool.example"] = [unused, used]
    await second.wait_for("join completed")
    (joined,) = second.lines("joined")
    assert (joined["target"], joined["address"]) == ("pool.example", f"{used}:4648")
    await all_see(first, second)


async def test_the_pause_doubles_up_to_the_interval_and_a_hint_comes_once(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    trio.socket.set_custom_hostname_resolver(ScriptedResolver({}))
    alone = InProcessAgent(nursery, Net().host(), "pool.example", retry_interval="5s")
    await until(lambda: len(alone.lines("join failed, trying again")) >= 6, within=60)
    pauses = [line["retry_in"] for line in alone.lines("join failed, trying again")]
    assert pauses[:6] == ["1s", "2s", "4s", "5s", "5s", "5s"]
    assert ["hint" in line for line in alone.lines("not joined")][:6] == [True, *[False] * 5]


async def test_retries_are_unlimited_if_the_agent_itself_is_listed(nursery: trio.Nursery) -> None:
    net = Net()
    hosts = [net.host(), net.host()]
    first = InProcessAgent(nursery, hosts[0], *hosts, retry_max=1)
    await first.wait_for("join failed, trying again", 3)
    assert not first.lines("join completed")
    second = InProcessAgent(nursery, hosts[1])
    await first.wait_for("join completed")
    await all_see(first, second)
    assert [line["target"] for line in first.lines("joined")] == [hosts[1]]
    assert [line["@level"] for line in first.lines("the join reached only this agent itself")] == ["info"]


async def test_an_agent_that_lost_its_only_peer_joins_another_listed_address(nursery: trio.Nursery) -> None:
    net = Net()
    hosts = [net.host(), net.host()]
    first = InProcessAgent(nursery, hosts[0])
    await first.wait_for("agent started")
    agent = InProcessAgent(nursery, net.host(), *hosts, retry_max=1)
    await all_see(first, agent)
    first.agent.end(1)
    await agent.wait_for("join failed, trying again", 2)  # the limit applies only to the first join
    await all_see(agent, InProcessAgent(nursery, hosts[1]))


async def test_parts_of_a_pool_that_started_during_a_partition_merge(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An agent with live peers also joins the listed addresses that no member has."""
    monkeypatch.setattr(joining, "MERGE_INTERVAL", 0.5)
    net = Net()
    hosts = [net.host() for _ in range(3)]
    table = {"pool.example": hosts[:1]}
    trio.socket.set_custom_hostname_resolver(ScriptedResolver(table))
    agents = [InProcessAgent(nursery, hosts[0]), InProcessAgent(nursery, hosts[1], "pool.example")]
    await all_see(*agents)
    table["pool.example"] = [hosts[0], hosts[2]]
    await all_see(*agents, InProcessAgent(nursery, hosts[2]))

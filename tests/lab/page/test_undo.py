"""The page's Undo gives back what is in effect of the page's newest operation, and touches nothing else."""

import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from moot.lab.cluster.client import Cluster
from moot.lab.page.actions import ACTIONS_MAX
from tests.lab.page.pages import ERROR_EVENTS, button, click, shows, until
from tests.support.agents import do, run_cluster
from tests.support.chromium import Chromium

pytestmark = [pytest.mark.slow, pytest.mark.live]
UNDO = button("Undo", "#player")


@pytest.fixture
async def cluster(browser: Chromium, own_state_folder: Path) -> AsyncIterator[Cluster]:
    with run_cluster(size=4, name="d") as cluster:
        await browser.open(cluster.page())
        await shows(browser, ".verdict", "All 4 members agree")
        yield cluster
        assert browser.events(ERROR_EVENTS) == []


async def run(browser: Chromium, *operations: str) -> None:
    for operation in operations:
        assert await browser.run(f"return page.run({operation!r})"), await browser.run("return page.error")


async def undo(browser: Chromium, cluster: Cluster) -> list[str]:
    """Press `u`, and return the faults that remain."""
    await browser.key("u")
    await browser.run("await page.operations.turn")
    return sorted(cluster.status().faults)


async def test_undo_restores_what_was_there(browser: Chromium, cluster: Cluster) -> None:
    await run(browser, "slow 1 5ms", "slow 1,2 9ms")
    await shows(browser, "#player .hint", "slow d-1 5ms")  # which it has replaced
    assert await undo(browser, cluster) == ["slow d-1 5ms"]
    assert await undo(browser, cluster) == []
    await until(browser, f"{UNDO}.disabled")

    await run(browser, "loss 3% 1 and loss 3% 2", "loss 3% 2")
    await shows(browser, "#player .hint", "already")
    await click(browser, """document.querySelector('[aria-label="Clear loss 3% d-2"]')""")
    await until(browser, f"{UNDO}.title === 'loss 3% d-2'")
    assert await undo(browser, cluster) == ["loss 3% d-1", "loss 3% d-2"]
    assert await undo(browser, cluster) == ["loss 3% d-1"]

    await run(browser, "slow 2 5ms", "slow 4 off")
    await shows(browser, "#player .error", "Warning:")
    assert await undo(browser, cluster) == ["loss 3% d-1"]


async def test_undo_never_ends_the_fault_of_a_shell(browser: Chromium, cluster: Cluster) -> None:
    await run(browser, "partition 1")
    await click(browser, "document.querySelector('.fault button')")
    await until(browser, f"{UNDO}.title === 'partition d-1'")
    do(cluster, "partition 3,4")
    await until(browser, f"{UNDO}.disabled")
    assert await undo(browser, cluster) == ["partition d-3,d-4"]

    await run(browser, "cut 1")
    do(cluster, "heal")
    do(cluster, "cut 1")
    assert await undo(browser, cluster) == ["cut d-1"]

    await run(browser, "slow 1,2 5ms")
    do(cluster, "slow 2 9ms")
    assert await undo(browser, cluster) == ["cut d-1", "slow d-2 9ms"]


async def test_undo_finds_a_fault_that_a_shell_has_covered_for_a_while(browser: Chromium, cluster: Cluster) -> None:
    await run(browser, "kill 4", "pause 1")
    do(cluster, do(cluster, "pause 1,2").undo)
    assert await undo(browser, cluster) == []
    assert cluster.status().agents[3].has_ended


async def test_an_undo_whose_request_is_lost_can_be_repeated(browser: Chromium, cluster: Cluster) -> None:
    await run(browser, "slow 1 5ms", "slow 2 5ms")
    await until(browser, f"{UNDO}.title === 'slow d-2 off'")
    await browser.call("Log.disable")  # the browser logs each failed request
    await browser.call("Network.enable")
    await browser.call("Network.setBlockedURLs", urls=["*/undo*"])
    assert await undo(browser, cluster) == ["slow d-1 5ms", "slow d-2 5ms"]
    assert not await browser.run(f"return {UNDO}.disabled")
    await browser.call("Network.setBlockedURLs", urls=[])
    assert await undo(browser, cluster) == ["slow d-1 5ms"]


async def test_an_undo_that_the_cluster_fails_to_run_can_be_repeated(browser: Chromium, cluster: Cluster) -> None:
    await run(browser, "slow 1 5ms", "kill 3")
    agent = cluster.status().agents[2]
    with socket.create_server((agent.host, agent.gossip_port)):
        await undo(browser, cluster)
        assert await browser.run("return page.error")
        assert cluster.status().agents[2].has_ended
    assert await undo(browser, cluster) == ["slow d-1 5ms"]
    assert cluster.status().agents[2].is_running


async def test_an_undo_that_keeps_failing_does_not_hide_the_earlier_ones(browser: Chromium, cluster: Cluster) -> None:
    await run(browser, "slow 1 5ms", "kill 3")
    agent = cluster.status().agents[2]
    with socket.create_server((agent.host, agent.gossip_port)):
        assert [await undo(browser, cluster) for _ in range(3)] == [["slow d-1 5ms"], ["slow d-1 5ms"], []]


async def test_undo_after_a_leave_and_a_start_lets_the_member_leave_again(
    browser: Chromium, cluster: Cluster
) -> None:
    await run(browser, "leave 3", "start 3")
    await shows(browser, ".verdict", "All 4 members agree")
    await until(browser, f"{UNDO}.title === 'leave d-3'")
    await undo(browser, cluster)
    await shows(browser, ".verdict", "d-3 left")
    await undo(browser, cluster)
    assert cluster.status().agents[2].is_running


async def test_undo_says_that_a_restart_has_none(browser: Chromium, cluster: Cluster) -> None:
    await run(browser, "kill 3", "force-leave 3", "restart 4")
    await undo(browser, cluster)
    await shows(browser, "#player .error", "restart 4 has no undo")
    await undo(browser, cluster)
    await shows(browser, "#player .error", "force-leave 3 has no undo")
    assert cluster.status().agents[2].has_ended
    await undo(browser, cluster)
    assert cluster.status().agents[2].is_running


async def test_the_server_forgets_the_oldest_actions(browser: Chromium, cluster: Cluster) -> None:
    await run(browser, "loss 1% 1", " and ".join(["slow 2 1ms"] * ACTIONS_MAX))
    assert await undo(browser, cluster) == ["loss 1% d-1"]
    assert await undo(browser, cluster) == ["loss 1% d-1"]
    await shows(browser, "#player .error", "There is nothing to undo.")

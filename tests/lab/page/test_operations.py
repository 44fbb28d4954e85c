"""Each gesture on the live page runs one operation, on the members to which it applies."""

import os
import signal

import pytest
import trio

from moot.lab.cluster.client import Cluster, find
from moot.lab.language.syntax import format_operation
from tests.cli.commands import moot
from tests.conftest import require_tool
from tests.lab.page.pages import ERROR_EVENTS, button, click, shows, text, until
from tests.lab.page.test_live import position
from tests.support.agents import run_cluster
from tests.support.chromium import Chromium
from tests.support.stopping import low_networks_taken

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder")]
SHIFT = 8


async def enter(browser: Chromium, operation: str, repeats: int = 0) -> None:
    """Type an operation into the input line."""
    await browser.key("/")
    await browser.call("Input.insertText", text=operation)
    await browser.key("Enter", repeats=repeats)
    await browser.key("Escape")


async def operations(browser: Chromium, cluster: Cluster) -> list[str]:
    """All operations so far. One more from the page first shows that the earlier ones have been sent."""
    assert await browser.run("return page.run('event done')")
    texts = [format_operation(each.operation) for each in sorted(cluster.commands(), key=lambda each: each.began)]
    return [each for each in texts if not each.startswith("event done")]


async def test_repeats_and_cancelled_drags_run_nothing(browser: Chromium) -> None:
    with run_cluster(size=3, name="d") as cluster:
        await browser.size(1440, 900)
        await browser.open(cluster.page())
        await shows(browser, ".verdict", "All 3 members agree")

        await browser.mouse("mousePressed", await position(browser, 0))
        await browser.mouse("mouseMoved", (5, 5))
        await until(browser, "page.drag?.operation")
        await browser.key("Escape")
        await browser.mouse("mouseMoved", (6, 6))
        await browser.mouse("mouseReleased", (6, 6))

        await browser.key("/", code="Digit2", modifiers=SHIFT)  # as on a German keyboard, where it is the 7
        assert await browser.run("return [document.activeElement.name, page.selected]") == ["operation", []]
        await browser.key("Escape")

        for number in (1, 2, 3):
            await enter(browser, f"loss 1% {number}", repeats=2)
            await shows(browser, ".faults", f"loss 1% d-{number}")
        x, y = await browser.run("""
            const box = [...document.querySelectorAll(".fault button")].at(-1).getBoundingClientRect();
            return [box.x + box.width / 2, box.y + box.height / 2];
        """)
        for clicks in (1, 2):
            await browser.mouse("mousePressed", (x, y), clicks)
            await browser.mouse("mouseReleased", (x, y), clicks)
            await until(browser, "document.querySelectorAll('.fault').length <= 2")

        await browser.key("a", repeats=3)
        await shows(browser, ".verdict", "All 4 members agree")
        await browser.run(f"{button('Add a member')}.focus()")
        await browser.key("Enter", repeats=3)
        await shows(browser, ".verdict", "All 5 members agree")
        losses = [f"loss 1% d-{number}" for number in (1, 2, 3)]
        assert await operations(browser, cluster) == [*losses, "heal loss d-3", "add 1", "add 1"]
        assert browser.events(ERROR_EVENTS) == []


async def test_only_the_operations_that_have_not_run_return_to_the_input_line(browser: Chromium) -> None:
    line = "document.querySelector('#player input').value"
    with run_cluster(size=2, name="d") as cluster:
        await browser.open(cluster.page())
        await shows(browser, ".verdict", "Both members agree")
        await enter(browser, "add 1 and loss 1% 2 and kill 99 and pause 1")
        await until(browser, line)
        assert await browser.run(f"return {line}") == "kill 99 and pause 1"
        await shows(browser, "#player .hint", "Already done: add 1 and loss 1% 2")
        assert "99" in await text(browser, "#player .error")

        for typed in ("kill  99 and add 1", "add 1 and kill"):  # nothing runs
            await enter(browser, typed)
            await until(browser, f"{line} === '{typed}' && !document.querySelector('#player .hint')")
        assert await operations(browser, cluster) == ["add 1", "loss 1% d-2"]


async def test_errors_appear_and_the_page_is_live_only_while_the_cluster_responds(browser: Chromium) -> None:
    with run_cluster(size=2, name="d") as cluster:
        await browser.open(cluster.page())
        await shows(browser, ".verdict", "Both members agree")
        await enter(browser, f"event big {'x' * 2000}")
        await shows(browser, "#player .error", "bytes")
        await click(browser, button("Save as scenario"))
        await shows(browser, "#player .error", "no operations have succeeded")

        await browser.run("page.player.offset -= 30")  # as if the cluster had been quiet for that long
        await until(browser, "page.timeline.from === 0 && page.timeline.to > 30")
        later = await browser.run("page.player.offset -= 10; return page.timeline.to + 9")
        await until(browser, f"page.timeline.to > {later}")

        supervisor = cluster.status().pid
        os.kill(supervisor, signal.SIGSTOP)
        try:
            await shows(browser, ".faults", "or does not respond")
        finally:
            os.kill(supervisor, signal.SIGCONT)
        await shows(browser, "#player", "Live")

        await browser.call("Network.setBlockedURLs", urls=["*/v1/ui/do*"])
        await enter(browser, "heal")
        await shows(browser, "#player .error", "The page's server does not respond")
        await browser.call("Network.setBlockedURLs", urls=[])
        await until(browser, "!document.querySelector('#player .error')")

        await trio.to_thread.run_sync(cluster.stop, 5.0)
        await shows(browser, ".faults", "The cluster has ended")
        assert "Live" not in await text(browser, "#player")


async def test_a_member_that_stays_down_after_a_stop_can_be_started_from_a_mixed_selection(browser: Chromium) -> None:
    with low_networks_taken(90):  # no other test takes its addresses during the stop
        assert moot("cluster", "up", "3", "--detach").returncode == 0
    for command in ("chaos kill 3", "cluster stop", "cluster start"):
        assert moot(*command.split()).returncode == 0
    cluster = find(None)
    try:
        await browser.open(cluster.page())
        await shows(browser, ".verdict", "Both members agree")
        await browser.key("3")
        await shows(browser, "#member", "It has not been started")
        assert await text(browser, "#member .offers") == "Start"
        await browser.key("2", modifiers=SHIFT)
        script = "return (await import('moot/input/actions.js')).actionsFor(page.model, page.selected)"
        offered = {action["operation"] for action in await browser.run(script) if action["enabled"]}
        assert {"kill moot-2", "pause moot-2", "leave moot-2", "start moot-3"} <= offered
        await click(browser, button("Start", "#actions"))
        await shows(browser, ".verdict", "All 3 members agree")
    finally:
        moot("cluster", "down")


@pytest.mark.usefixtures("user_namespaces")
async def test_the_page_splits_and_heals_a_recipe_in_namespaces(browser: Chromium) -> None:
    require_tool("consul", "conda-forge's package consul")
    with run_cluster(size=3, name="c", program="consul", network="namespaces") as cluster:
        await browser.open(cluster.page())
        await shows(browser, ".verdict", "All 3 members agree")
        await browser.key("3")
        await shows(browser, "#member", "-bootstrap-expect=3")
        await browser.key("p")
        await shows(browser, "#news", "c-1 and c-2 now list c-3 as failed")
        # the member's own offer to heal disappears as soon as autopilot lists it as left
        await click(browser, button("Clear", within=".fault"))
        await until(browser, "!document.querySelector('.fault')")
        assert await operations(browser, cluster) == ["partition c-3", "heal partition"]
        assert browser.events(ERROR_EVENTS) == []

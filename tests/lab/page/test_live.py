"""The live page breaks and repairs a real cluster, and shows changes from elsewhere."""

import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import trio

from moot.cli.lab.options import open_in_browser
from moot.lab.cluster.client import Cluster
from moot.lab.language.scenario import Step
from moot.lab.language.syntax import format_operation, parse_operation
from moot.lab.programs.description import local_spec
from moot.lab.runs.scenario_file import load
from tests.lab.page.pages import ERROR_EVENTS, show_metrics_above_members, shows, text, until
from tests.support.agents import run_cluster
from tests.support.chromium import Chromium
from tests.support.processes import is_running

pytestmark = [pytest.mark.slow, pytest.mark.live]


@pytest.fixture
def cluster(own_state_folder: Path) -> Iterator[Cluster]:
    with run_cluster(size=3, name="dash") as cluster:
        yield cluster


async def position(browser: Chromium, agent: int) -> tuple[float, float]:
    """Where an agent is drawn once it has stopped moving."""
    await until(browser, "!page.pool.isMoving")
    script = f"""
        const {{x, y}} = page.pool.spots.get({agent}), box = page.pool.canvas.getBoundingClientRect();
        return [x + box.x, y + box.y];
    """
    x, y = await browser.run(script)
    return x, y


async def test_metrics_leave_room_for_the_members_on_a_small_screen(browser: Chromium, cluster: Cluster) -> None:
    await browser.size(1280, 720)
    await browser.open(cluster.page())
    await shows(browser, "#time", "Metrics")
    await show_metrics_above_members(browser)


async def test_keys_kill_and_revive_an_agent_and_other_operations_appear(browser: Chromium, cluster: Cluster) -> None:
    status = cluster.status()
    await browser.open(cluster.page())

    await shows(browser, ".verdict", "All 3 members agree")
    await browser.key("2")
    await shows(browser, "#member", "all 2 others list it as alive")
    await shows(browser, "#member", "region=global")
    await browser.key("k")
    await shows(browser, ".verdict", "2 alive, dash-2 failed")
    assert not is_running(status.agents[1].pid)
    await shows(browser, "#member", "2 members knew")
    await browser.key("u")
    await shows(browser, ".verdict", "3 alive")

    await trio.to_thread.run_sync(cluster.do, parse_operation("partition 1"))
    await shows(browser, ".faults", "partition dash-1")
    await shows(browser, ".verdict", "Split into 2 pools")
    await browser.drag(await position(browser, 0), await position(browser, 1))
    await shows(browser, ".verdict", "All 3 members agree")
    await browser.drag(await position(browser, 0), (5, 5))
    await shows(browser, ".fault", "partition dash-1")
    await browser.run("document.querySelector('.fault button').click()")
    await until(browser, "!document.querySelector('.fault')")
    assert cluster.status().faults == []

    await browser.key("/")
    await browser.run("document.querySelector('form').elements.operation.value = 'kill 9'")
    await browser.run("document.querySelector('form').requestSubmit()")
    await shows(browser, ".error", "there is no member 9")
    assert browser.events(ERROR_EVENTS) == []

    await trio.to_thread.run_sync(partial(os.kill, cluster.status().agents[2].pid, 9))
    await shows(browser, "#news", "dash-3 was killed")
    await shows(browser, ".verdict", "2 alive, dash-3 failed")
    saved = load(await browser.run("return page.source.text('scenario')"))
    operations = [format_operation(step.do[0]) for step in saved.steps if isinstance(step, Step)]
    assert (operations[0], operations[-1]) == ("kill dash-2", "kill dash-3")
    await trio.to_thread.run_sync(cluster.do, parse_operation("add 1"))
    await shows(browser, ".verdict", "3 alive, dash-3 failed")  # the new agent does not learn of dash-3
    await trio.to_thread.run_sync(partial(os.kill, status.pid, 9))
    await shows(browser, ".faults", "The cluster has ended")
    assert "3 alive, dash-3 failed" in await text(browser, ".verdict")


@pytest.mark.usefixtures("own_state_folder")
async def test_keys_join_separate_agents_and_a_running_member_refutes_a_force_leave(browser: Chromium) -> None:
    with run_cluster(size=1, name="dash") as cluster:
        await trio.to_thread.run_sync(cluster.do, parse_operation("add 1 alone"))
        await browser.open(cluster.page())
        await shows(browser, ".verdict", "2 separate members")
        await browser.key("2")
        await browser.key("j")
        await shows(browser, "#news", "dash-2 joined")
        await shows(browser, ".verdict", "Both members agree")
        # dash-1 can learn of dash-2 only from the connection that dash-2 has opened
        first = "page.model.news.changes.find(({ observer }) => observer === 0)"
        assert await browser.run(f"return [{first}.sender, {first}.transport]") == [1, "stream"]
        await browser.key("f")
        await shows(browser, "#news", "dash-2 refuted this, and is alive again")
        assert browser.events(ERROR_EVENTS) == []


async def test_the_page_brings_back_a_member_that_was_forced_out_across_a_partition(
    browser: Chromium, cluster: Cluster
) -> None:
    await browser.open(cluster.page())
    await trio.to_thread.run_sync(cluster.do, parse_operation("partition 3"))
    await shows(browser, ".verdict", "Split into 2 pools")
    await trio.to_thread.run_sync(cluster.do, parse_operation("force-leave 3 by 1"))
    await browser.key("3")
    await shows(browser, "#member", "dash-1 and dash-2 list it as left")
    await shows(browser, "#member", "A partition separates it from dash-1 and dash-2.")
    assert await text(browser, "#member .offers") == "Heal the partition"
    await browser.run("document.querySelector('#member .offers button').click()")
    await until(browser, "!document.querySelector('.fault')")
    await browser.run("document.querySelector('#member .offers button')?.click()")  # unless it has reconnected
    await shows(browser, ".verdict", "All 3 members agree")
    assert browser.events(ERROR_EVENTS) == []


async def test_the_address_with_the_token_works_in_a_tab_that_was_refused(
    browser: Chromium, cluster: Cluster
) -> None:
    await browser.open(cluster.page().partition("#")[0])
    await shows(browser, ".verdict", "moot ui")
    await browser.open(cluster.page())
    await shows(browser, ".verdict", "All 3 members agree")


@pytest.mark.usefixtures("own_state_folder")
async def test_a_client_has_no_view_to_disagree_with(browser: Chromium) -> None:
    with run_cluster(size=2, clients=1, name="dash") as cluster:
        await browser.open(cluster.page())
        await shows(browser, ".verdict", "Both members agree")


@pytest.mark.usefixtures("own_state_folder")
async def test_no_kill_is_suggested_for_a_dead_member_and_a_stop_is_not_shown_as_exits(
    browser: Chromium, tmp_path: Path
) -> None:
    # dash-2 ignores SIGTERM, so that the page is still connected when dash-1 exits
    recipe = tmp_path / "slow.toml"
    recipe.write_text("""command = ["sh", "-c", "[ $name = dash-2 ] && trap '' TERM; exec sleep 600"]""")
    with Cluster.start(local_spec(prefix="dash", size=3, program=str(recipe)), "dash") as cluster:
        await trio.to_thread.run_sync(cluster.start_agents)
        await browser.open(cluster.page())
        await shows(browser, ".questions", "kill 3")
        await trio.to_thread.run_sync(cluster.do, parse_operation("kill 3"))
        await until(browser, "!document.querySelector('.questions').innerText.includes('kill 3')")
        await trio.to_thread.run_sync(cluster.stop, 0.5)
        await shows(browser, ".faults", "The cluster has ended")
        assert "exited" not in await text(browser, "#news")


async def test_the_browser_gets_the_token_from_a_private_file_and_cannot_add_other_programs(
    browser: Chromium, cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened: list[str] = []
    monkeypatch.setattr("webbrowser.open", opened.append)
    open_in_browser(cluster.page())
    assert cluster.page().partition("#")[2] not in opened[0]
    assert os.stat(opened[0].removeprefix("file://")).st_mode & 0o077 == 0
    await browser.open(opened[0], refreshes=1)
    await shows(browser, ".verdict", "All 3 members agree")

    (tmp_path / "x.toml").write_text('command = "sleep 600"')
    (tmp_path / "x.hcl").touch()
    for operation in (f"add 1 {tmp_path}/x.toml", f"add 1 config {tmp_path}/x.hcl", "add 1 serf", "add 1 region eu"):
        await browser.key("/")
        await browser.run(f"document.querySelector('form').elements.operation.value = '{operation}'")
        await browser.run("document.querySelector('form').requestSubmit()")
    await shows(browser, ".verdict", "All 4 members agree")
    assert [format_operation(command.operation) for command in cluster.commands()] == ["add 1 region eu"]

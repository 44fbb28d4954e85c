"""The page of `moot ui --address` says what the followed agents report, and invents no outage."""

from contextlib import AbstractAsyncContextManager

import pytest
import trio

from moot.http.messages import Response
from tests.conftest import require_tool
from tests.http.servers import serving
from tests.http.test_inspection import CONSUL, ROW, Api
from tests.lab.page.pages import moot_ui, shows, text, until
from tests.support.agents import do, reach, run_cluster
from tests.support.chromium import Chromium
from tests.support.processes import MOOT, Piped

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder")]


def following(browser: Chromium, *urls: str, warning: str = "") -> AbstractAsyncContextManager[None]:
    return moot_ui(browser, *(f"--address={url}" for url in urls), warning=warning)


async def test_an_agent_that_does_not_respond_is_not_an_outage(browser: Chromium) -> None:
    with run_cluster(size=4, name="far") as cluster:
        first, *_, last = cluster.status().agents
        do(cluster, "kill 4")
        async with following(browser, first.url, last.url):
            await shows(browser, ".faults", f"{last.url} does not respond")
            await shows(browser, ".verdict", f"The view of {first.member}")
            do(cluster, "pause 1")
            paused_at = await browser.run("return page.player.end")
            await shows(browser, ".verdict", "No followed agent responds")
            assert await browser.run("return page.model.lives[0].at(-1).at") < paused_at + 20
            await browser.key("1")
            await shows(browser, "#member", "This page lost contact with it")
            assert "running" not in await text(browser, "header") + await text(browser, "#tools")
            do(cluster, "resume 1")
            do(cluster, "start 4")
            await shows(browser, ".verdict", "2 followed agents agree")
            await until(browser, "!document.querySelector('.fault')")
        await shows(browser, ".faults", "moot ui has stopped")
        assert "Live" not in await text(browser, "#player")


async def test_changes_have_no_invented_cause_or_time(browser: Chromium) -> None:
    with run_cluster(size=3, name="far") as cluster:
        first, second, _ = cluster.status().agents
        async with following(browser, first.url, second.url):
            await shows(browser, ".verdict", "2 followed agents agree")
            do(cluster, "kill 2")
            await shows(browser, "#news", f"{second.member} has stopped responding")
            await shows(browser, "#news", f"now lists {second.member} as failed")
            do(cluster, "start 2")
            await shows(browser, "#news", f"{second.member} is responding")
            await shows(browser, "#news", f"now lists {second.member} as alive")
            assert "after" not in await text(browser, "#news")

        for operation in ("kill 3", "start 3"):
            do(cluster, operation)
            reach(cluster, "agreed")
        async with following(browser, first.url):
            await shows(browser, ".verdict", "3 alive")
            do(cluster, "leave 2")
            await shows(browser, "#news", "as left")  # older events would have come first
            assert "failed" not in await text(browser, "#news")
            for operation in ("kill 3", "start 3", "kill 3"):
                do(cluster, operation)
                reach(cluster, "agreed")
            await until(browser, "document.querySelector('.sections').innerText.match(/failed.*alive.*failed/s)")


async def test_a_client_that_stops_says_nothing_about_its_server(browser: Chromium) -> None:
    with run_cluster(size=1, clients=1, name="far") as cluster:
        server, client = cluster.status().agents
        async with following(browser, client.url):
            await shows(browser, ".verdict", f"The view of {server.member}")
            do(cluster, f"kill {client.name}")
            await shows(browser, "#news", f"{server.member} is no longer followed")
        do(cluster, f"start {client.name}")
        async with following(browser, client.url, server.url):
            await until(browser, "page.state?.incarnations[0]")  # only the server itself reports these
            do(cluster, "kill 1")
            await shows(browser, "#news", f"{server.member} has stopped responding")


@pytest.mark.usefixtures("user_namespaces")
async def test_real_consul(browser: Chromium) -> None:
    require_tool("consul", "conda-forge's package consul")
    with run_cluster(size=1, clients=2, name="c", program="consul", network="namespaces") as cluster:
        server, client, _ = cluster.status().agents
        async with following(browser, server.url, client.url):
            await shows(browser, ".verdict", "2 followed agents agree")
            do(cluster, f"kill {client.name}")  # Consul would soon mark a dead server as left
            await shows(browser, ".faults", f"{client.url} does not respond")
            await shows(browser, ".verdict", f"2 alive, {client.member} failed")
            await browser.key("2")
            await shows(browser, "#member", f"{server.member} lists it as failed")
            await shows(browser, "#member", "first back up each server")


def consul(name: str, *members: str, port: int = 1, total: int = 0) -> dict[str, object]:
    """The responses of a Consul agent that lists these members as alive, and knows of `total` members."""
    stats = {"serf_lan": {"members": str(total or len(members)), "failed": "1"}}
    return CONSUL | {
        "/v1/agent/members": [ROW | {"Name": member, "Port": port, "Status": 1} for member in members],
        "/v1/agent/self": {"Config": {"NodeName": name, "Datacenter": "dc1"}, "Stats": stats},
    }


async def test_a_list_that_acls_may_have_filtered_gets_no_tick(browser: Chromium) -> None:
    api = Api(consul("a", "a", total=2))
    async with serving(api) as live, following(browser, f"http://{live.address}", warning="read only some"):
        await shows(browser, ".faults", "the agent counts 2 members, 1 of them failed, but lists 1")
        await shows(browser, ".verdict", "The view of a")
        assert await text(browser, ".verdict") == "… The view of a 1 alive, of those that the token may read"
        api.bodies = consul("a", "a")
        await until(browser, "document.querySelector('.mark.good') && !document.querySelector('.fault')")
        api.bodies = consul("a", "a") | {"/v1/agent/self": Response(status=403)}
        await shows(browser, ".faults code", "agent:read")
        assert await text(browser, ".verdict .mark") == "…"


async def test_two_agents_with_one_name_are_refused(browser: Chromium) -> None:
    first, second = Api(consul("a", "a")), Api(consul("a", "a", port=2))
    async with serving(first) as one, serving(second) as other:
        urls = f"http://{one.address}", f"http://{other.address}"
        with Piped(*MOOT, "ui", *(f"--address={url}" for url in urls)) as process:
            code, errors = await trio.to_thread.run_sync(process.finish)
        assert code == 1
        assert f"{urls[1]} and {urls[0]} lead to different agents that are both named a" in errors

        second.bodies = consul("b", "b")
        async with following(browser, *urls):
            await until(browser, "page.state?.observersByView().length === 2")
            first.bodies = {}
            await shows(browser, "#news", "a has stopped responding")
            second.bodies = consul("a", "a", port=2)
            await shows(browser, ".faults", "both named a; follow each with its own moot ui")
            await shows(browser, ".verdict", "No followed agent responds")
            first.bodies = consul("a", "a", port=3)  # it has returned with another gossip address
            await shows(browser, ".verdict", "The view of a")
            second.bodies = first.bodies  # now both addresses lead to one agent
            await until(browser, "!document.querySelector('.fault')")


async def test_a_live_agent_that_is_out_of_reach_is_like_one_that_was_never_followed(browser: Chromium) -> None:
    first, second, third = (Api(consul(name, "a", "b", "c")) for name in "abc")
    async with (
        serving(first) as one,
        serving(second) as two,
        serving(third) as three,
        following(browser, *(f"http://{each.address}" for each in (one, two, three))),
    ):
        await shows(browser, ".verdict", "3 followed agents agree")
        third.bodies = {}
        await shows(browser, ".verdict", "2 followed agents agree")
        assert await text(browser, ".verdict") == "✓ 2 followed agents agree 3 alive"
        await browser.open(await browser.run("return location.href"))
        await shows(browser, ".verdict", "2 followed agents agree")
        second.bodies = consul("b", "a", "b")
        await shows(browser, ".verdict", "The members disagree")
        second.bodies = consul("c", "a", "b", "c")  # as when a client passes on the list of another server
        await shows(browser, ".verdict", "2 followed agents agree")
        assert await text(browser, ".verdict .mark") == "✓"


async def test_a_client_that_switches_servers_keeps_the_tick(browser: Chromium) -> None:
    with run_cluster(size=2, clients=1, name="far") as cluster:
        *servers, client = cluster.status().agents
        async with following(browser, client.url):
            await shows(browser, ".verdict", "2 alive")
            followed = await text(browser, ".verdict b")
            old, new = sorted(servers, key=lambda server: server.member not in followed)
            do(cluster, f"kill {old.name}")
            await shows(browser, ".verdict", f"The view of {new.member}")
            do(cluster, f"start {old.name}")
            await until(browser, "/✓.*2 alive/s.test(document.querySelector('.verdict').innerText)")

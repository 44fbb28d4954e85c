"""A page from another site cannot read or change an agent, even with DNS rebinding.

The tests also check that each attack reaches the agent, and that legitimate clients succeed. Otherwise they would
pass with a browser that sends nothing.
"""

import json
from dataclasses import dataclass, field

import pytest
import trio

from moot.http.client.api import ApiClient
from moot.http.messages import HTML, Request, Response
from moot.http.routes import build_app
from moot.http.server import App, HttpServer
from tests.http.fakes import FakeApiAgent, fake_member, identity, server_tags
from tests.support.agents import Pool
from tests.support.chromium import EVIL, EVIL_IP, Chromium

pytestmark = pytest.mark.slow
AGENT = "127.41.3.1"
ELSEWHERE = "127.41.3.2"
SECRET = "s2-of-the-secret-pool.global"
"""A member whose name no page may learn."""

READS = (
    *("/v1/agent/members", "/v1/agent/self", "/v1/moot/agent", "/v1/regions", "/v1/moot/tags", "/ui/"),
    *("/v1/moot/view", "/v1/moot/events?follow=false&after=start"),
)
JOIN = "/v1/agent/join?address=127.0.0.66"
FORCE_LEAVE = f"/v1/agent/force-leave?node={SECRET}"
LEAVE = "/v1/moot/leave"
CHANGES = (JOIN, FORCE_LEAVE, LEAVE)
PAGE = b"<!doctype html><title>any page</title><p id=here>here"
TRY = """
const tryFetch = async (method, url, options = {}) => {
    try {
        const response = await fetch(url, {method, ...options});
        return {status: response.status, type: response.type, text: await response.text()};
    } catch (error) {
        return {error: String(error)};
    }
};
"""


@dataclass
class Site:
    """A server, with the method, path and status of each request."""

    url: str
    seen: list[tuple[str, str, int]] = field(default_factory=list)

    def statuses(self, method: str, path: str) -> set[int]:
        return {status for verb, target, status in self.seen if (verb, target) == (method, path)}


async def start(nursery: trio.Nursery, host: str, application: App) -> Site:
    """Serve until the nursery is cancelled."""
    site = Site("")

    async def watched(request: Request) -> Response:
        response = await application(request)
        target = f"{request.path}?{request.query.text}".removesuffix("?")
        site.seen.append((request.method, target, response.status))
        return response

    server = HttpServer(watched, report=lambda context, error: pytest.fail(f"{context}: {error}"))
    (address,) = await server.listen([(host, 0)])
    site.url = f"http://{address}"
    await nursery.start(server.serve)
    return site


async def any_page(request: Request) -> Response:
    """A page; below `/sandboxed` its origin is null."""
    sandbox = (("Content-Security-Policy", "sandbox allow-scripts allow-forms"),)
    return Response(PAGE, HTML, headers=sandbox if request.path.startswith("/sandboxed") else ())


@dataclass
class Sites:
    """An agent, pages elsewhere and on the agent's own IP, and a browser."""

    agent: Site
    pages: dict[str, str]
    backend: FakeApiAgent
    browser: Chromium

    async def assert_blocked(self, attack: str) -> None:
        """Run an attack in the current page, and assert that it neither learns the secret nor changes anything."""
        result = json.dumps(await self.browser.run(TRY + attack))
        assert SECRET not in result
        assert self.backend.fake.calls == []
        assert not self.backend.has_left


@pytest.fixture
async def sites(browser: Chromium, nursery: trio.Nursery) -> Sites:
    members = [fake_member("s1.global", "127.0.0.2", server_tags()), fake_member(SECRET, "127.0.0.3", server_tags())]
    backend = FakeApiAgent(identity("s1"), members)
    agent = await start(nursery, AGENT, build_app(backend))
    elsewhere = await start(nursery, ELSEWHERE, any_page)
    neighbour = await start(nursery, AGENT, any_page)  # the same site to a browser, but another origin
    pages = {"other host": elsewhere.url, "other port": neighbour.url, "null origin": f"{elsewhere.url}/sandboxed"}
    return Sites(agent, pages, backend, browser)


@pytest.mark.parametrize("page", ["other host", "other port", "null origin"])
async def test_a_foreign_page_reads_and_changes_nothing(sites: Sites, page: str) -> None:
    for path in CHANGES:
        await assert_cannot_change(sites, page, path)
    await assert_cannot_read(sites, page)


async def assert_cannot_read(sites: Sites, page: str) -> None:
    await sites.browser.open(sites.pages[page])
    for path in READS:
        url = json.dumps(sites.agent.url + path)
        await sites.assert_blocked(
            f"return [await tryFetch('GET', {url}), await tryFetch('GET', {url}, {{mode: 'no-cors'}})]"
        )
        assert sites.agent.statuses("GET", path) <= {200, 403}
        assert sites.agent.statuses("GET", path)
    await sites.assert_blocked(
        f"""
        const url = {json.dumps(sites.agent.url)} + '/v1/agent/members';
        const frame = document.createElement('iframe');
        frame.src = url;
        const loaded = new Promise(done => {{ frame.onload = done; }});
        document.documentElement.append(frame);
        await loaded;
        let read;
        try {{ read = frame.contentWindow.document.body.innerText; }} catch (error) {{ read = String(error); }}
        const script = document.createElement('script');
        script.src = url;
        const ended = new Promise(done => {{ script.onload = script.onerror = done; }});
        document.documentElement.append(script);
        await ended;
        return [read, Object.keys(window).length];
        """
    )


async def assert_cannot_change(sites: Sites, page: str, path: str) -> None:
    await sites.browser.open(sites.pages[page])
    url = json.dumps(sites.agent.url + path)
    for options in ("{}", "{mode: 'no-cors', body: 'x'}", "{credentials: 'include'}"):
        await sites.assert_blocked(f"return await tryFetch('POST', {url}, {options})")
    await sites.assert_blocked(f"return await tryFetch('PUT', {url})")
    await sites.assert_blocked(f"return navigator.sendBeacon({url}, 'x')")
    await sites.assert_blocked(
        f"""
        const frame = document.createElement('iframe');
        frame.name = 'target';
        const form = document.createElement('form');
        Object.assign(form, {{method: 'POST', action: {url}, target: 'target'}});
        document.documentElement.append(frame, form);
        const loaded = new Promise(done => {{ frame.onload = done; }});
        form.submit();
        await loaded;
        const image = new Image();
        const ended = new Promise(done => {{ image.onload = image.onerror = done; }});
        image.src = {url};
        await ended;
        """
    )
    assert sites.agent.statuses("POST", path) == {403}
    assert sites.agent.statuses("PUT", path) == set()
    assert sites.agent.statuses("OPTIONS", path) == {405}
    assert sites.agent.statuses("GET", path) == {405}


async def test_dns_rebinding_reads_and_changes_nothing(sites: Sites, nursery: trio.Nursery) -> None:
    app: App = any_page
    site = await start(nursery, EVIL_IP, lambda request: app(request))
    url = site.url.replace(EVIL_IP, EVIL)
    await sites.browser.open(url)
    assert await sites.browser.run("return document.getElementById('here').innerText") == "here"
    app = build_app(sites.backend)  # the attacker's name now leads to the agent
    for path in READS:
        await sites.assert_blocked(f"return await tryFetch('GET', '{path}')")
        assert site.statuses("GET", path) == {403}
    for path in CHANGES:
        await sites.assert_blocked(f"return [await tryFetch('POST', '{path}'), await tryFetch('PUT', '{path}')]")
        assert site.statuses("POST", path) == site.statuses("PUT", path) == {403}
    await sites.browser.open(f"{url}/v1/agent/members")
    await sites.assert_blocked("return document.documentElement.innerText")


async def test_the_agents_own_page_and_api_clients_are_served(sites: Sites) -> None:
    await sites.browser.open(f"{sites.agent.url}/ui/")
    members = await sites.browser.run(TRY + "return await tryFetch('GET', '/v1/agent/members')")
    assert SECRET in members["text"]
    joined = await sites.browser.run(TRY + f"return await tryFetch('POST', '{JOIN}')")
    assert joined["status"] == 200
    assert sites.backend.fake.calls == [("join", "127.0.0.66")]
    sites.backend.fake.calls.clear()
    api = ApiClient(sites.agent.url)
    assert SECRET in {member["Name"] for member in (await trio.to_thread.run_sync(api.members))["Members"]}
    await trio.to_thread.run_sync(api.join, ["127.0.0.66"])
    await trio.to_thread.run_sync(api.force_leave, SECRET)
    assert sites.backend.fake.calls == [("join", "127.0.0.66"), ("force_leave", SECRET, False)]


@pytest.mark.live
async def test_a_foreign_page_cannot_change_a_pool_of_real_agents(browser: Chromium, nursery: trio.Nursery) -> None:
    await browser.open((await start(nursery, ELSEWHERE, any_page)).url)
    with Pool() as pool:
        one, two = pool.start("one", 1), pool.start("two", 2)

        async def attack(path: str) -> None:
            for method, options in (("POST", "{mode: 'no-cors'}"), ("POST", "{}"), ("PUT", "{}")):
                script = f"return await tryFetch('{method}', {json.dumps(one.url + path)}, {options})"
                result = await browser.run(TRY + script)
                assert result.get("status", 0) == 0, result

        gossip = two.started["gossip"]
        await attack(f"/v1/agent/join?address={gossip}")
        assert one.statuses() == {"one.global": "alive"}
        pool.join()

        two.process.kill()
        one.wait_for_status("two.global", "failed")
        await attack("/v1/agent/force-leave?node=two.global")
        assert one.statuses()["two.global"] == "failed"
        await attack("/v1/moot/leave")
        assert one.statuses()["one.global"] == "alive"
        one.api.force_leave("two.global")
        assert one.statuses()["two.global"] == "left"

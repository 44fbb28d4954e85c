"""A foreign page cannot change a pool of real agents, but an API client can."""

import json

import trio

from tests.browser.chromium import Chromium
from tests.browser.sites import ELSEWHERE, TRY, any_page, start
from tests.support.agents import run_agent
from tests.support.processes import until


async def test_a_page_can_neither_join_agents_nor_make_a_failed_one_leave(browser: Chromium) -> None:
    with (
        run_agent("--node", "one", "--profile", "local") as one,
        run_agent("--node", "two", "--profile", "local") as two,
    ):
        async with trio.open_nursery() as nursery:
            page = await start(nursery, ELSEWHERE, any_page)
            await browser.open(page.url)

            async def attack(path: str) -> None:
                for method, options in (("POST", "{mode: 'no-cors'}"), ("POST", "{}"), ("PUT", "{}")):
                    script = f"return await tryFetch('{method}', {json.dumps(one.url + path)}, {options})"
                    result = await browser.run(TRY + script)
                    assert result.get("status", 0) == 0, result

            gossip = two.started["gossip"]
            await attack(f"/v1/agent/join?address={gossip}")
            assert one.statuses() == {"one.global": "alive"}
            assert one.api.join([gossip]) == (1, "")
            until(lambda: one.statuses() == two.statuses() != {"one.global": "alive"}, "a pool of two")

            two.process.kill()
            one.wait_for_status("two.global", "failed")
            await attack("/v1/agent/force-leave?node=two.global")
            assert one.statuses()["two.global"] == "failed"
            await attack("/v1/moot/leave")
            assert one.statuses()["one.global"] == "alive"
            one.api.force_leave("two.global")
            assert one.statuses()["two.global"] == "left"
            nursery.cancel_scope.cancel()

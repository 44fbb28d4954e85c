"""Renew the pictures of the live page in docs/images: `python -m docs.pictures.screenshots`.

This needs Chromium and pngquant. The pictures look best with the font Inter.
"""

import base64
import tempfile
from pathlib import Path

import trio

from moot.lab.checks.judge import judge
from moot.lab.cluster.client import Cluster
from moot.lab.report.report import write_report
from moot.lab.runs import library
from moot.lab.runs.recipes import checks_of_recipes
from tests.lab.page.pages import shows, until
from tests.support.agents import do, run_cluster
from tests.support.chromium import Chromium, chromium

ROOT = Path(__file__).parents[2]
IMAGES = ROOT / "docs" / "images"
WIDTH, HEIGHT = 1280, 800
CONSUL_RUN = ROOT / "tests" / "fixtures" / "lab" / "corpus" / "consul-servers-return.jsonl"
END_OF_REPLAY = """
document.querySelector(".row .badge.left + p .link").click();
page.seek(page.player.replay.to);
"""


async def save(browser: Chromium, name: str, selector: str = "body") -> None:
    """Save a picture of one element, once nothing moves."""
    await until(browser, "!page.pool.isMoving && !page.player.zoomed && !page.isChanged")
    box = await browser.run(f"return document.querySelector('{selector}').getBoundingClientRect().toJSON()")
    clip = {key: box[key] for key in ("x", "y", "width", "height")} | {"scale": 1}
    picture = await browser.call("Page.captureScreenshot", clip=clip)
    smaller = await trio.run_process(
        ["pngquant", "--nofs", "-"], stdin=base64.b64decode(picture["data"]), capture_stdout=True
    )
    await trio.Path(IMAGES / name).write_bytes(smaller.stdout)


async def kill_and_force_leave(browser: Chromium, cluster: Cluster) -> None:
    await browser.open(cluster.page())
    await shows(browser, ".verdict", "members agree")
    await trio.sleep(3)
    await trio.to_thread.run_sync(do, cluster, "kill 3")
    await shows(browser, ".verdict", "alive, moot-3 failed")
    await trio.sleep(3)
    await trio.to_thread.run_sync(do, cluster, "force-leave 3")
    await shows(browser, ".verdict", "alive, moot-3 left")
    await trio.sleep(2)


async def live_pictures(browser: Chromium) -> None:
    with run_cluster(size=8) as cluster:
        await kill_and_force_leave(browser, cluster)
        await browser.run(END_OF_REPLAY)
        await save(browser, "replay.png", "#pool")
        await browser.run("await page.run('partition 1,2')")
        await shows(browser, ".verdict", "Split into 2 pools")
        await browser.key("2")
        await trio.sleep(3)
        await save(browser, "page.png")


async def report_picture(browser: Chromium) -> None:
    result = judge(library.scenario("servers-return"), library.history_of(CONSUL_RUN), checks_of_recipes)
    with tempfile.TemporaryDirectory() as folder:
        await browser.open(write_report([result], Path(folder)).as_uri())
        await shows(browser, "#cell", "✗")
        await save(browser, "report.png")


async def main() -> None:
    async with chromium("chromium", {}) as browser:
        await browser.size(WIDTH, HEIGHT)
        await live_pictures(browser)
        await report_picture(browser)


if __name__ == "__main__":
    trio.run(main)

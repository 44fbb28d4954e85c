"""Renew the README's animation of the live page: `python -m docs.pictures.animation`.

This needs Chromium and ImageMagick. The frames come from a replay of a real cluster, so a slow browser drops none.
"""

import base64
import subprocess
import tempfile
import time
from pathlib import Path

import trio

from docs.pictures.screenshots import HEIGHT, IMAGES, WIDTH
from moot.lab.cluster.client import Cluster
from moot.lab.programs.description import local_spec
from tests.lab.page.pages import shows, until
from tests.support.agents import do, reach
from tests.support.chromium import chromium

STEPS = (
    (("join 2 1", "join 3 1", "join 5 4", "join 6 4"), "pools 2"),
    (("join 4 1",), "agreed"),
    (("kill 3",), "3 failed"),
    (("force-leave 3",), "3 left"),
    (("partition 1,2",), "pools 2"),
    (("heal",), "agreed"),
)
"""Operations, and the goal that ends each scene."""
PAUSE = 3.0
"""Seconds between the scenes."""
FRAMES_PER_SCENE = 8
FRAME_DELAY = 35
"""Hundredths of a second for which the animation shows each frame."""


def play(cluster: Cluster) -> list[float]:
    """Run the steps, and return the times in the cluster's history at which to take the frames."""
    cluster.start_agents()
    time.sleep(PAUSE)
    times = []
    for operations, goal in STEPS:
        done = len(cluster.commands())
        began = time.monotonic()
        for operation in operations:
            do(cluster, operation)
        reach(cluster, goal)
        time.sleep(PAUSE)
        step = (time.monotonic() - began) / FRAMES_PER_SCENE
        start = cluster.commands()[done].began - 0.1
        times += [start + number * step for number in range(FRAMES_PER_SCENE)]
    return times


async def photograph(url: str, times: list[float], folder: Path) -> None:
    async with chromium("chromium", {}) as browser:
        await browser.size(WIDTH, HEIGHT)
        await browser.open(url)
        await shows(browser, ".verdict", "agree")
        end = times[-1] + 1
        await browser.run(f"page.player.span = page.player.right = {end}")  # keep the timeline from scrolling
        for number, at in enumerate(times):
            await browser.run(f"page.seek({at})")
            await until(browser, "!page.pool.isMoving && !page.isChanged")
            picture = await browser.call("Page.captureScreenshot")
            await trio.Path(folder / f"{number:03}.png").write_bytes(base64.b64decode(picture["data"]))


def main() -> None:
    spec = local_spec(size=6, pool="serf", join=False)
    with tempfile.TemporaryDirectory() as folder:
        with Cluster.start(spec, "moot") as cluster:
            times = play(cluster)
            trio.run(photograph, cluster.page(), times, Path(folder))
        frames = sorted(Path(folder).iterdir())
        # with one palette and no dithering, each frame needs only the pixels that have changed
        smaller = ["+dither", "+map", "-layers", "Optimize"]
        subprocess.run(["convert", "-delay", str(FRAME_DELAY), *frames, *smaller, IMAGES / "tour.gif"], check=True)


if __name__ == "__main__":
    main()

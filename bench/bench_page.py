"""Measure the cost of the live page in headless Chromium and in the supervisor. Prints a table in Markdown.

Browser times are CPU times of the page's main thread. They include software rendering.
"""

import gzip
import statistics
import tempfile
from pathlib import Path

import click
import trio

from bench.peer.machine import cpu_seconds, memory_mib
from bench.peer.table import Samples
from bench.sections import Table, repeats_option, write_option
from moot.lab.cluster.client import Cluster
from moot.lab.language.goals import Agreed
from moot.lab.language.scenario import Scenario, Step
from moot.lab.language.spec import build_spec
from moot.lab.language.syntax import parse_operation
from moot.lab.page.bundle import ASSETS, embedded_modules, one_file
from moot.lab.page.commentary import notes_on
from moot.lab.programs.description import local_spec
from moot.lab.runs import simulated
from tests.lab.page.pages import until
from tests.support.chromium import Chromium, chromium

FRAMES = 120
IDLE_SECONDS = 10
EVENT_DELAYS = """
const delays = [], add = page.model.add.bind(page.model);
page.model.add = (records) => {
    for (const { t, at } of records) {
        if (t !== "sample" && t !== "http") delays.push(Date.now() - 1000 * (page.header.began + at));
    }
    add(records);
};
for (let count = 0; count < 20; count++) {
    await page.run(`event deploy v${count}`);
    await new Promise((resolve) => setTimeout(resolve, 230));
}
return delays;
"""


async def metric(browser: Chromium, name: str) -> float:
    metrics = (await browser.call("Performance.getMetrics"))["metrics"]
    return next(float(metric["value"]) for metric in metrics if metric["name"] == name)


async def load_ms(browser: Chromium, url: str) -> float:
    """Open the page, and return the CPU time until its first frame."""
    await browser.size(1440, 900)
    await browser.call("Performance.enable", timeDomain="threadTicks")
    await browser.open(url)
    await until(browser, "document.querySelector('.verdict')")
    return 1000 * await metric(browser, "TaskDuration")


async def frame_ms(browser: Chromium) -> float:
    before = await metric(browser, "TaskDuration")
    await browser.run(f"for (let frame = 0; frame < {FRAMES}; frame++) await new Promise(requestAnimationFrame);")
    return 1000 * (await metric(browser, "TaskDuration") - before) / FRAMES


async def recorded_run(samples: Samples, file: Path) -> None:
    """Replay a partition of 100 members at triple speed."""
    split = Step(do=(parse_operation("partition 1-40"),), at=10.0, lasts=20.0)
    scenario = Scenario(name="split", cluster=build_spec(size=100), steps=(split,), settle=15.0)
    history = simulated.run(scenario, 1).history
    await trio.Path(file).write_text(one_file([*history.dump(), *notes_on(history)]))
    async with chromium("chromium", {}) as browser:
        samples.add(f"load 100 members, {len(history.records):,} records, ms", await load_ms(browser, file.as_uri()))
        samples.add("script memory, 100 members, MB", await metric(browser, "JSHeapUsedSize") / 1e6)
        await browser.run("page.player.span = 40; page.seek(11); page.player.changeSpeed(3)")
        samples.add("frame of a replay, 100 members, ms", await frame_ms(browser))
        await browser.run("page.seek(20)")
        await trio.sleep(2.0)
        samples.add("frame without changes, ms", await frame_ms(browser))


async def live_page(samples: Samples, url: str) -> None:
    async with chromium("chromium", {}) as browser:
        samples.add("load 5 members, ms", await load_ms(browser, url))
        samples.add("live frame, 5 members, ms", await frame_ms(browser))
        deciles = statistics.quantiles(await browser.run(EVENT_DELAYS), n=10)
        samples.add("from an agent to the page, median, ms", deciles[4])
        samples.add("from an agent to the page, 90th percentile, ms", deciles[8])


async def measure(samples: Samples) -> None:
    script = embedded_modules().encode()
    samples.add("script, kB", len(script) / 1000)
    samples.add("script with gzip, kB", len(gzip.compress(script)) / 1000)
    samples.add("style, kB", (ASSETS / "page.css").stat().st_size / 1000)
    with tempfile.TemporaryDirectory() as folder:
        await recorded_run(samples, Path(folder) / "run.html")
    for size in (5, 20, 100):
        spec = local_spec(size=size, pool="nomad")
        with Cluster.start(spec, "bench-page") as cluster:
            cluster.start_agents()
            cluster.wait(Agreed(), 120.0)
            pid = cluster.status().pid
            before = cpu_seconds(pid)
            await trio.sleep(IDLE_SECONDS)
            samples.add(
                f"supervisor with {size} agents, % of a core",
                100 * (cpu_seconds(pid) - before) / IDLE_SECONDS,
            )
            samples.add(f"supervisor with {size} agents, memory, MiB", memory_mib(pid))
            if size == 5:
                await live_page(samples, cluster.page())


@click.command(help=__doc__)
@repeats_option
@write_option
def main(repeats: int, write: bool) -> None:
    samples = Samples()
    for _ in range(repeats):
        trio.run(measure, samples)
    table = Table("page", "|  | measured |\n| --- | ---: |")
    for row in samples.rows():
        table.add(*row)
    if write:
        table.save()


if __name__ == "__main__":
    main()

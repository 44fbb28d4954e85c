"""The page's model and the lab's world agree on the pool at any time, even for random histories."""

import json
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from moot.lab.checks.verdicts import describe
from moot.lab.history.history import History, load
from moot.lab.history.records import FaultBegan, FaultEnded
from moot.lab.language.operations import Fault, Links, Loss
from moot.lab.language.syntax import format_operation
from moot.lab.language.views import observers_by_view
from moot.lab.page.bundle import one_file
from moot.lab.page.commentary import notes_on
from moot.lab.runs import library, simulated
from moot.lab.world.world import World
from moot.testing import SimulatedCluster
from tests.lab.page.pages import recorded, until
from tests.support.chromium import Chromium
from tests.support.runs import life, saw

pytestmark = pytest.mark.slow
STATUSES = ("none", "alive", "suspect", "leaving", "left", "failed")
NEXT = {
    "started": ("paused", "leaving", "left", "killed", "ended"),
    "paused": ("resumed", "killed"),
}
"""The changes that can follow each change of a process. One that has exited can only start."""
READ = """
const [header, ...records] = LINES.map((line) => JSON.parse(line));
const model = new page.model.constructor(header);
model.add(records);
return TIMES.map((time) => {
    const state = model.at(time);
    const recount = (subject) => STATUSES.map((_, code) => model.agents.filter((observer) =>
        observer !== subject && state.processes[observer] === 1 && state.status(observer, subject) === code).length);
    const isUp = (agent) => [1, 2].includes(state.processes[agent]);
    const running = model.agents.filter(isUp);
    const viewOf = (observer) => Object.fromEntries(model.names.map(
        (name, subject) => [name, isUp(observer) ? STATUSES[state.status(observer, subject)] : 'none']));
    return {
        running: running.map((agent) => model.names[agent]).sort(),
        stopped: running.filter((agent) => state.processes[agent] === 2).map((agent) => model.names[agent]).sort(),
        views: Object.fromEntries(model.names.map((name, agent) => [name, viewOf(agent)])),
        groups: state.observersByView().map((agents) => agents.map((agent) => model.names[agent]).sort()).sort(),
        faults: state.faults.map(({ display }) => display.text).sort(),
        counted: model.agents.every((agent) => String(state.countsOf(agent)) === String(recount(agent))),
    };
});
"""


def random_history(random: Random) -> History:
    """Random records in time order, with no causal connection."""
    names = [f"m{number}" for number in range(random.randint(1, 20))]
    history = History(names=names)
    at = 0.0
    faults: set[Fault] = set()
    lives = dict.fromkeys(names, "ended")
    for _ in range(1500):
        at = round(at + random.choice((0, 0, 0.001, 0.5)), 6)
        name, other = random.choice(names), random.choice([*names, "stranger"])
        if random.random() < 0.85:
            history.add(saw(at, name, other, random.choice(STATUSES), incarnation=random.randrange(5)))
        elif random.random() < 0.8:
            before = "started" if lives[name] in ("resumed", "leaving") else lives[name]
            lives[name] = random.choice(NEXT.get(before, ("started",)))
            history.add(life(at, name, lives[name]))
        else:
            fault = Loss(random.randint(1, 3) / 100, links=Links((name,)))
            history.add(FaultEnded(at, fault) if fault in faults else FaultBegan(at, fault))
            faults ^= {fault}
    return history


def pool_at(world: World, names: list[str], at: float) -> dict[str, object]:
    """The pool according to the lab's world, in the format that READ returns."""
    up = [process for process in world.processes if process.covers(at)]
    running = [process.agent for process in up]
    stopped = [process.agent for process in up if process.is_paused(at)]
    shown = {name: {other: describe(world.view(name, other, at)) for other in names} for name in names}
    observers = sorted(set(running) - set(stopped))
    views = {name: {other: world.view(name, other, at).status for other in names} for name in observers}
    faults = [format_operation(fault) for fault in world.faults_at(at)]
    return {
        "running": sorted(running),
        "stopped": sorted(stopped),
        "views": shown,
        "groups": sorted(observers_by_view(views)),
        "faults": sorted(faults),
        "counted": True,
    }


def histories() -> Iterator[History]:
    """Simulated runs, then random ones."""
    for name in ("random-faults", "rolling-restart", "one-name-twice"):
        yield simulated.run(library.scenario(name), 1).history
    scenario = library.scenario("rolling-restart")
    yield simulated.run(replace(scenario, cluster=replace(scenario.cluster, start="list")), 1).history
    for seed in range(5):
        yield random_history(Random(seed))


async def test_the_page_has_the_same_pool_at_any_time(browser: Chromium, tmp_path: Path) -> None:
    file = tmp_path / "page.html"
    file.write_text(one_file(History(names=["a"]).dump()))
    random = Random(1)
    await browser.open(file.as_uri())
    for history in histories():
        lines = list(history.dump())
        times = [random.uniform(0, history.records[-1].at) for _ in range(50)]
        given = {"LINES": lines, "TIMES": times, "STATUSES": STATUSES}
        constants = "".join(f"const {name} = {json.dumps(value)};" for name, value in given.items())
        pools = await browser.run(constants + READ)
        world = World.of(history)
        for at, pool in zip(times, pools, strict=True):
            assert pool == pool_at(world, list(pool["views"]), at), f"at {at}"


async def test_an_operation_has_numbers_only_if_the_names_end_in_them(browser: Chromium, tmp_path: Path) -> None:
    read = """
        const { actionsFor, questionsFor } = await import("moot/input/actions.js");
        const { model } = page;
        const [kill] = actionsFor(model, model.agents);
        return [kill, ...questionsFor(model)].map(({ operation }) => operation).join("; ");
    """
    cases = {
        "m-1 m-2 m-3 m-4 m-5": "kill 1-5; kill 3; pause 2; partition 1,2; loss 40% 4; add 1",
        "m-1 m-2 m-3 m-client-1 m-4": (
            "kill m-1,m-2,m-3,m-client-1,m-4; kill 3; pause 2; partition 1,2; loss 40% m-client-1; add 1"
        ),
        "m-1 m-client-1 m-2": "kill m-1,m-client-1,m-2; kill m-2; pause m-client-1; partition 1,m-client-1; add 1",
    }
    for text, operations in cases.items():
        names = text.split()
        run = History(names=names, records=[life(0, name, "started") for name in names])
        async with recorded(browser, tmp_path, run=run):
            assert await browser.run(read) == operations


async def test_the_leader_of_moots_agents_takes_no_room(browser, tmp_path):
    with SimulatedCluster(3, pool="nomad") as cluster:
        cluster.until("leader")
        lines = list(cluster.history().dump())
    assert any('"name":"leader"' in line for line in lines)
    (tmp_path / "page.html").write_text(one_file([*lines, *notes_on(load(lines))]))
    await browser.open((tmp_path / "page.html").as_uri())
    await until(browser, "window.page?.model?.records.length")
    assert await browser.run("return [page.model.values.byName.size, page.model.notes.leaders.length]") == [0, 0]

"""The world of a running cluster is the one that its history gives."""

import pytest

from moot.lab.history.history import load
from moot.lab.history.records import Life, LifeEvent, Record, Seen, Waited
from moot.lab.language.views import Status
from moot.lab.runs import library, scenario_file, simulated
from moot.lab.runs.simulated import run, run_on
from moot.lab.session.simulated import SimulatedSession
from moot.lab.world import epochs
from moot.lab.world.epochs import Epochs, following
from moot.lab.world.world import World
from tests.support.runs import crash, fault, history, life, pause, prune, saw, started
from tests.support.simulated import do, scenario_of, wait


def summary(world: World) -> object:
    agents = list(world.by_agent)
    epochs = [
        (round(epoch.began, 4), epoch.awake, list(epoch.faults), [epoch.pool_of(agent) for agent in agents])
        for epoch in Epochs(world)
    ]
    views = {agent: (world.claims.current(agent), world.claims.suspects(agent)) for agent in agents}
    return epochs, views, world.outdated(world.end)


@pytest.mark.parametrize("name", ["force-leave", "one-name-twice", "random-faults", "reused-address"])
def test_the_live_world_equals_the_one_that_is_read_from_the_history(name: str) -> None:
    scenario = library.scenario(name)
    session = SimulatedSession(scenario.cluster, 1)
    saved = load(run_on(session, scenario).history.dump())
    saved.records = [record for record in saved.records if not isinstance(record, Waited)]  # only the session waits
    assert summary(session.simulator.interpreter.world) == summary(World.of(saved))


def test_a_live_world_keeps_only_the_latest_claim() -> None:
    world = World(keeps_past=False)
    for at in range(10):
        world.apply(saw(at, "a", "b", "suspect" if at % 2 else "alive"))
    assert (len(world.claims.changes("a", "b")), len(world.claims.suspicions["a", "b"])) == (1, 1)


def test_an_agent_that_starts_has_an_empty_view() -> None:
    world = World()
    world.apply(Seen(1.0, "a", "b", Status.ALIVE, suspected=True))
    assert (world.claims.current("a"), world.claims.suspects("a")) == ({"b": Status.ALIVE}, {"b"})
    world.apply(Life(2.0, "a", LifeEvent.STARTED))
    assert (world.claims.current("a"), world.claims.suspects("a")) == ({}, set())


def test_each_lasting_disturbance_begins_an_epoch() -> None:
    brief = [*pause(3, 3.5, "a"), *fault(4, 4.5, "cut a")]
    run = history(brief, fault(10, 20, "cut b"), crash(15, "c"), prune(30, "c"), started(40, "c"))
    assert [(round(epoch.began), "".join(sorted(epoch.awake))) for epoch in Epochs(World.of(run))] == [
        (0, "abc"),
        (10, "abc"),
        (15, "ab"),
        (20, "ab"),
        (30, "ab"),
        (40, "abc"),
    ]


def test_a_restart_keeps_pools_apart_after_a_member_has_moved_between_them() -> None:
    move = do("leave 3"), do("start 3 via 4", after=90.0)
    restart = do("restart 5", after=15.0), wait("pools 2", after=30.0, within=1.0)
    assert run(scenario_of(*move, *restart, size=6, islands=(("1-3",), ("4-6",))), 1).as_expected


def test_a_member_that_is_added_while_all_are_down_belongs_to_their_pool() -> None:
    steps = [do(text, after=5.0) for text in ("kill all", "add 1", "start 1-4 fresh")]
    assert run(scenario_of(*steps, wait("agreed")), 1).as_expected


@pytest.mark.slow
def test_a_long_series_of_replaced_servers_keeps_its_majority() -> None:
    records: list[Record] = []
    for number in range(3, 400):
        records += [started(10 * number, f"s{number}", peers=(f"s{number - 1}",))]
        records += [life(10 * number + 5, f"s{number - 3}", "left")]
    world = World.of(history(records, names=["s0", "s1", "s2"], end=5000))
    assert Epochs(world).last.electorate_of("s399").size == 3


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "every"), [(0, 1), (1, 1), (2, 1), (0, 15), (1, 15)])
def test_the_last_epoch_of_a_growing_world_is_that_of_the_whole_run(seed, every):
    blips = ", ".join(['{after = "100ms", do = "pause 2", for = "700ms", allow_failure = true}'] * 30)
    faults = '{random = ["kill", "pause", "partition", "loss", "tag"], for = "60s", every = "2s"}'
    run = simulated.run(scenario_file.load(f'name = "s"\nstep = [{faults}, {blips}, {faults}]'), seed).history
    world = World(run.names)
    last_epoch = following(world)
    revision = world.revision
    for number, record in enumerate(run.records):
        world.apply(record)
        if number % every == 0 and world.revision != revision:
            revision = world.revision
            recent, whole = last_epoch(), Epochs(world).last
            assert (recent.began, recent.awake, recent.faults) == (whole.began, whole.awake, whole.faults)
            assert bool(recent.flapping) == bool(whole.flapping)


def followed(records):
    """The last epoch after each record."""
    world = World(["a", "b", "c"])
    last_epoch = following(world)
    for record in records:
        world.apply(record)
        yield last_epoch()


def test_following_reads_no_more_facts_after_many_blips(monkeypatch):
    read = []
    of = epochs._Facts.of
    monkeypatch.setattr(epochs._Facts, "of", lambda *arguments: read.append(of(*arguments)) or read[-1])
    *_, last = followed(history(crash(5, "b"), *(pause(at, at + 0.1, "c") for at in range(10, 200)), end=200).records)
    assert (last.began, last.awake) == (5, {"a", "c"})
    assert max(len(facts.pauses) for facts in read) < 12


def test_following_sees_a_series_of_blips_whose_start_is_long_ago():
    blips = [pause(at, at + 0.8, "c") for at in (10, 11)]
    *_, last = followed([*history(*blips, pause(15.5, 15.6, "a"), pause(15.7, 15.75, "b"), end=16).records])
    assert last.began == 11.8


def test_following_sees_an_exit_that_is_reported_long_after_its_signal():
    *_, last = followed([*history(pause(50, 50.1, "c"), end=51).records, crash(20, "b")])
    assert (last.began, last.awake) == (20, {"a", "c"})

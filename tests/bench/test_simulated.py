"""The measurements in bench/ that use the simulator."""

import pytest
from msgspec.structs import replace

from bench import bench_judge, bench_rapid
from bench.anomalies import Anomalies, AnomalyResult, BlockedCluster, config_of, run_anomalies
from bench.bench_large import event_seconds
from bench.bench_truth import SCENARIOS, first, measure, scenarios
from moot.gossip.sim.network import Traffic
from moot.gossip.swim.events import MemberGone, MemberJoined
from moot.lab.history.history import History
from moot.lab.runs.simulated import run
from tests.support.runs import life, saw

pytestmark = pytest.mark.slow

# the anomalies of the Lifeguard paper: members whose messages wait while their clocks go on

SMALL = Anomalies(count=12, duration=16.0, interval=0.064, nodes=32, seconds=30.0)


def anomalies(configuration: str, stop: str = SMALL.stop) -> AnomalyResult:
    return run_anomalies(config_of(configuration), replace(SMALL, stop=stop), 1)


def test_a_blocked_member_neither_sends_nor_receives() -> None:
    cluster = BlockedCluster(3, seed=1, serf=None)
    cluster.boot_converged()
    host = cluster.blocked("n2")
    host.block()
    sent: dict[str, Traffic] = {}
    cluster.network.traffic = sent
    cluster.run_for(8.0)
    assert "n2" not in sent
    assert {name for _, name, event in cluster.events_of(MemberGone) if event.member.name == "n2"} == {"n0", "n1"}
    host.unblock()
    cluster.run_until(cluster.converged, 30.0)
    assert sent["n2"].messages > 0
    assert any(event.member.name == "n2" for _, _, event in cluster.events_of(MemberJoined))


def test_lifeguard_declares_far_fewer_running_members_dead_than_swim() -> None:
    blocked, held, paused = (anomalies("SWIM", stop=stop).false_at_slow for stop in ("block", "hold", "pause"))
    # a member that continues to probe suspects one more each second
    assert held > blocked > paused == 0
    suspicion, lifeguard = anomalies("LHA-Suspicion"), anomalies("Lifeguard")
    assert blocked > 8
    assert max(suspicion.false_at_slow, lifeguard.false_at_slow) < blocked / 3
    assert min(suspicion.true_positives, lifeguard.true_positives) > 0


# large pools


def test_an_event_from_a_new_member_does_not_wait_behind_the_table_of_its_pool() -> None:
    assert event_seconds(100, seed=1) < 1.0


@pytest.mark.parametrize("name", bench_rapid.EXPERIMENTS)
def test_the_experiments_of_the_rapid_paper_come_to_an_end(name: str) -> None:
    experiment, _ = bench_rapid.EXPERIMENTS[name]
    figures = [figure.moot for figure in experiment(10, 1)]
    assert figures
    assert "timeout" not in figures


# long runs


def test_a_long_run_can_be_judged_again() -> None:
    assert bench_judge.cpu_time(bench_judge.simulate(bench_judge.KINDS[0], faults=3)) > 0


# the comparison of simulated and real runs

FIGURES = {
    "crash": {"crash: first seen": 2, "crash: seen by all": 2},
    "leave": {"leave: seen by all": 3},
    "partition": {"partition: all see it": 3, "heal: all see all": 3},
    "rejoin": {"crash: first seen": 1, "crash: seen by all": 1, "start: all see all": 1},
    "rolling-restart": {"leave: seen by all": 2, "start: all see all": 2},
}


@pytest.mark.parametrize("name", [path.stem for path in sorted(SCENARIOS.glob("*.toml"))])
def test_every_operation_of_a_scenario_is_measured(name: str) -> None:
    (scenario,) = scenarios([name])
    figures = measure(run(scenario, 1).history)
    assert {what: len(times) for what, times in figures.items()} == FIGURES[name]
    assert all(0.0 < time < 60.0 for times in figures.values() for time in times)


def test_only_the_views_of_running_members_count() -> None:
    history = History(["a", "b", "c"])
    history.records = [
        *(life(0.0, name, "started") for name in ("a", "b", "c")),
        *(saw(1.0, name, "c", "alive") for name in ("a", "b")),
        life(5.0, "c", "killed"),
        saw(6.0, "a", "c", "failed"),
        life(7.0, "b", "killed"),
    ]
    assert first(history, 5.0, lambda views: all(view["c"] == "failed" for view in views.values())) == 2.0
    assert first(history, 5.0, lambda views: "b" not in views["a"] and len(views) == 2) == 0.0
    assert first(history, 5.0, lambda views: not views) is None

"""An experiment gives the same operations, faults and verdicts as a scenario and through `moot.testing`."""

from collections.abc import Callable
from contextlib import ExitStack
from typing import NamedTuple

import pytest

from moot.lab.history.history import History
from moot.lab.history.records import Command, FaultBegan, FaultEnded, Life, Waited
from moot.lab.language.scenario import AnyStep, Expect
from moot.lab.language.syntax import format_operation
from moot.lab.runs.simulated import run
from moot.testing import Accuracy, CheckFailed, Convergence, Detection, SimulatedCluster
from tests.support.simulated import do, scenario_of, wait

CHECKERS = (Convergence(), Detection(), Accuracy())


class Experiment(NamedTuple):
    """`changes` are the expected changes of faults and processes, each with its second since the pool formed."""

    steps: list[AnyStep]
    test: Callable[[SimulatedCluster], None]
    changes: str


def force_leave_of_the_first_member(cluster: SimulatedCluster) -> None:
    cluster.do("partition 1")
    cluster.sleep(20)
    cluster.do("force-leave 1")
    cluster.until("pools 2")
    assert cluster.views()["moot-2"]["moot-1"] == "left"


def burst_of_loss(cluster: SimulatedCluster) -> None:
    with cluster.fault("loss 1%"):
        cluster.sleep(2)
        with cluster.fault("loss 5%"):
            cluster.sleep(1)
        cluster.sleep(7)


def overlapping(first: str, second: str) -> Callable[[SimulatedCluster], None]:
    def test(cluster: SimulatedCluster) -> None:
        with ExitStack() as later:
            with cluster.fault(first):
                cluster.sleep(1)
                later.enter_context(cluster.fault(second))
                cluster.sleep(1)
            cluster.sleep(9)

    return test


def repeated_without_an_end(cluster: SimulatedCluster) -> None:
    with cluster.fault("delay 1ms"), cluster.fault("kill 3"):
        for operation in ("delay 1ms", "start 3", "kill 3"):
            cluster.do(operation)
        cluster.sleep(2)


def healed_meanwhile(cluster: SimulatedCluster) -> None:
    cluster.do("loss 1%")
    with cluster.fault("loss 5%"):
        cluster.do("heal")
        cluster.sleep(2)


def in_order(cluster: SimulatedCluster) -> None:
    cluster.do("join 2 1")
    cluster.do("kill 2")


def leave_and_return(cluster: SimulatedCluster) -> None:
    with cluster.fault("leave 2"):
        cluster.sleep(10 - cluster.now + cluster.history().of(Waited)[0].at)


def crash_of_a_dark_host(cluster: SimulatedCluster) -> None:
    cluster.do("cut 3")
    cluster.do("kill 3")


EXPERIMENTS = {
    "force-leave": Experiment(
        [do("partition 1", after=0), do("force-leave 1", after=20), wait("pools 2")],
        force_leave_of_the_first_member,
        "0 partition moot-1",
    ),
    "burst": Experiment(
        [do("loss 1%", after=0, lasts=10), do("loss 5%", after=2, lasts=1)],
        burst_of_loss,
        "0 loss 1%, 2 loss 5%, 2 no loss 1%, 3 loss 1%, 3 no loss 5%, 10 no loss 1%",
    ),
    "partitions": Experiment(
        [do("partition 1", after=0, lasts=2), do("partition 2", lasts=10)],
        overlapping("partition 1", "partition 2"),
        "0 partition moot-1, 1 partition moot-2, 1 no partition moot-1, 11 no partition moot-2",
    ),
    "same fault twice": Experiment(
        [do("cut 2", after=0, lasts=2), do("cut 2", lasts=10)],
        overlapping("cut 2", "cut 2"),
        "0 cut moot-2, 11 no cut moot-2",
    ),
    "pauses": Experiment(
        [do("pause 2,3", after=0, lasts=2), do("pause 3", lasts=10)],
        overlapping("pause 2,3", "pause 3"),
        "0 moot-2 paused, 0 moot-3 paused, 2 moot-2 resumed, 11 moot-3 resumed",
    ),
    "repeated without an end": Experiment(
        [do("delay 1ms", "kill 3", after=0, lasts=2), do("delay 1ms", "start 3", "kill 3", after=0)],
        repeated_without_an_end,
        "0 delay 1ms, 0 moot-3 killed, 0 moot-3 started, 0 moot-3 killed",
    ),
    "healed meanwhile": Experiment(
        [do("loss 1%", after=0), do("loss 5%", after=0, lasts=2), do("heal", after=0)],
        healed_meanwhile,
        "0 loss 1%, 0 loss 5%, 0 no loss 1%, 0 no loss 5%",
    ),
    "in order": Experiment([do("join 2 1", "kill 2", after=0)], in_order, "0 moot-2 killed"),
    "leave": Experiment(
        [do("leave 2", after=0, lasts=10)], leave_and_return, "0 moot-2 leaving, 1 moot-2 left, 10 moot-2 started"
    ),
    "undecided": Experiment([do("cut 3", "kill 3", after=0)], crash_of_a_dark_host, "0 cut moot-3, 0 moot-3 killed"),
}


def changes(history: History) -> str:
    formed = history.of(Waited)[0]
    lines = []
    for record in history.records[history.records.index(formed) :]:
        second = round(record.at - formed.at)
        match record:
            case Life():
                lines.append(f"{second} {record.agent} {record.what}")
            case FaultBegan():
                lines.append(f"{second} {format_operation(record.operation)}")
            case FaultEnded():
                lines.append(f"{second} no {format_operation(record.operation)}")
    return ", ".join(lines)


def commands(history: History) -> list[tuple[str, str]]:
    return [(format_operation(command.operation), command.error) for command in history.of(Command)]


@pytest.mark.parametrize("experiment", EXPERIMENTS.values(), ids=EXPERIMENTS)
@pytest.mark.filterwarnings("ignore:.* had no time to take effect")  # some faults are only there to be undone
def test_a_scenario_and_a_test_agree(experiment: Experiment) -> None:
    expects = tuple(Expect(check=checker.check_name()) for checker in CHECKERS)
    played = run(scenario_of(*experiment.steps, expects=expects, size=4), seed=1)
    outcomes = []
    with SimulatedCluster(4, pool="serf") as cluster:
        experiment.test(cluster)
        for checker in CHECKERS:
            try:
                outcomes.append(cluster.check(checker).outcome)
            except CheckFailed as failure:
                outcomes.append(failure.verdict.outcome)
        tested = cluster.history()
    assert changes(played.history) == changes(tested) == experiment.changes
    assert commands(played.history) == commands(tested)
    assert [verdict.outcome for _, verdict in played.verdicts[: len(CHECKERS)]] == outcomes

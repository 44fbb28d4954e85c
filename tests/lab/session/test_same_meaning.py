"""An experiment has the same meaning and outcome as a scenario, through `moot.testing`, and as a saved history."""

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from moot.lab.checks.results import Result, RunOutcome
from moot.lab.history.history import History
from moot.lab.history.records import Carried, Command, FaultBegan, FaultEnded, Life, PacketKind, Waited
from moot.lab.language.goals import Agreed
from moot.lab.language.scenario import AnyStep, Expect, Step, Wait
from moot.lab.language.syntax import format_operation, parse_operation
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.library import judge_file
from moot.lab.runs.scenario_file import dump
from moot.lab.runs.simulated import run
from moot.lab.session.simulated import SimulatedSession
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


@pytest.mark.slow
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


# generated experiments

FAULTS = ("kill 2", "leave 2", "pause 3", "cut 3", "partition 1,2", "loss 1%", "loss 60%", "cut 1 tcp", "cut 1 udp")
MUST_FAIL = Expect(check="accuracy", lenient=True, must_fail=True)
TOO_STRICT = Expect(check="detection", parameters={"within": 0.01}, lenient=True)


class Generated(NamedTuple):
    """Each fault lasts for its seconds, and then `lasting` until the end. `recipe` are the checks of the program.

    With `waits`, the members must agree at the start, and after each of the `faults`.
    """

    faults: list[tuple[str, float]]
    lasting: list[str]
    recipe: list[Expect]
    waits: bool = False

    @classmethod
    def of(cls, seed: int) -> Generated:
        rng = Random(seed)
        faults = [(fault, float(rng.randint(2, 8))) for fault in rng.sample(FAULTS, rng.randint(1, 2))]
        recipe = rng.choice([[], [], [], [MUST_FAIL], [TOO_STRICT], [MUST_FAIL, TOO_STRICT]])
        return cls(faults, rng.sample(FAULTS, rng.randint(0, 1)), recipe, waits=rng.random() < 0.5)

    def as_scenario(self) -> Result:
        agreement = [Wait(until=Agreed(), within=120)] if self.waits else []
        steps: list[AnyStep] = [*agreement]
        for fault, seconds in self.faults:
            steps += [Step(do=(parse_operation(fault),), lasts=seconds), *agreement]
        steps += [Step(do=(parse_operation(fault),)) for fault in self.lasting]
        return run(scenario_of(*steps, settle=5, size=3), seed=1)

    def as_test(self) -> str:
        """The outcome and the reason, as the test's author sees them."""
        with SimulatedCluster(3, pool="serf") as cluster:
            if self.waits:
                cluster.until("agreed", within=120)
            for fault, seconds in self.faults:
                with cluster.fault(fault):
                    cluster.sleep(seconds)
                if self.waits:
                    cluster.until("agreed", within=120)
            for fault in self.lasting:
                cluster.do(fault)
            cluster.sleep(5)
            try:
                return f"PASSED {cluster.check().summary}"
            except CheckFailed as failure:
                return str(failure).splitlines()[0]


def judged_three_times(experiment: Generated, folder: Path) -> RunOutcome:
    """Assert that all ways to judge an experiment agree, and return the outcome."""
    history_until = SimulatedSession._history_until

    def with_only_udp(session: SimulatedSession, end: float) -> History:
        """The simulator does not record what its network has carried, as namespaces do."""
        history = history_until(session, end)
        return replace(history, records=[Carried(0.0, (PacketKind("udp"),)), *history.records])

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SimulatedSession, "_history_until", with_only_udp)
        for module in ("runs.play", "runs.library", "testing.checking"):  # simulated members have no recipe
            patch.setattr(f"moot.lab.{module}.checks_of_recipes", lambda _: experiment.recipe)
        played = experiment.as_scenario()
        (folder / "run.toml").write_text(dump(played.scenario))
        (folder / "run.jsonl").write_text("\n".join(played.history.dump()))
        saved = judge_file(folder / "run.jsonl", str(folder / "run.toml"))
        tested = experiment.as_test()
    headline = headline_of(played)
    assert str(headline_of(saved)) == str(headline)
    assert tested == f"{'PASSED' if played.as_expected else played.outcome.upper()} {headline.reason}"
    return played.outcome


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the check passed")  # the reason has the same text
@pytest.mark.parametrize("seed", range(24))
def test_a_generated_experiment_has_one_outcome_and_one_reason(seed: int, tmp_path: Path) -> None:
    judged_three_times(Generated.of(seed), tmp_path)


@pytest.mark.parametrize(
    ("experiment", "outcome"),
    [
        (Generated([("cut 1 tcp", 4)], [], []), RunOutcome.INCONCLUSIVE),
        (Generated([("kill 2", 8)], [], [MUST_FAIL, TOO_STRICT]), RunOutcome.FAILED),
    ],
    ids=["a fault without effect", "must_fail beside a failure"],
)
def test_a_test_does_not_pass_what_a_scenario_would_not(
    experiment: Generated, outcome: RunOutcome, tmp_path: Path
) -> None:
    assert judged_three_times(experiment, tmp_path) is outcome

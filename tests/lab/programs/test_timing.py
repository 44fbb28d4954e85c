"""A moot agent is judged by the timing that it has, even if that comes from its configuration file."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from moot.lab.checks.judge import judge
from moot.lab.history.records import Life, LifeEvent
from moot.lab.language.errors import Refused
from moot.lab.language.scenario import Scenario
from moot.lab.language.spec import build_spec
from moot.lab.programs.moot.group_file import timing_of
from moot.lab.runs.play import TIMEOUT, timeout_of
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.session.real import ProcessSession
from tests.support.agents import do, reach, run_cluster
from tests.support.processes import until
from tests.support.runs import crash, history, saw


def probing_every(interval: str, path: Path) -> str:
    """Write a configuration file, and return its path."""
    path.write_text(f'moot {{ timing {{ probe_interval = "{interval}" }} }}')
    return str(path)


@pytest.mark.parametrize(
    ("interval", "noticed_at", "outcome"), [("1s", 60, "failed"), ("3s", 60, "passed"), ("3s", 190, "failed")]
)
def test_a_slow_file_extends_the_limit_of_detection(
    interval: str, noticed_at: float, outcome: str, tmp_path: Path
) -> None:
    spec = build_spec(profile="lan", config=probing_every(interval, tmp_path / "agent.hcl"))
    timing = timing_of(spec, spec.groups[0])
    run = history([crash(10, "c"), *(saw(noticed_at, observer, "c", "failed") for observer in "ab")])
    run.records = [replace(each, timing=timing) if isinstance(each, Life) else each for each in run.records]
    result = judge(Scenario(name="slow", cluster=spec), run, checks_of_recipes)
    assert [verdict.outcome for expect, verdict in result.verdicts if expect.check == "detection"] == [outcome]


@pytest.mark.parametrize(
    ("program", "interval", "factor"), [("moot", "3s", 3), ("moot", "0.8s", 1), ("serf", "3s", 1)]
)
def test_a_slow_file_extends_the_default_timeout(program: str, interval: str, factor: int, tmp_path: Path) -> None:
    spec = build_spec(program=program, profile="lan", config=probing_every(interval, tmp_path / "agent.hcl"))
    assert timeout_of(Scenario(name="slow", cluster=spec)) == TIMEOUT * factor


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
def test_each_start_records_the_timing_of_its_process(tmp_path: Path) -> None:
    first, other = tmp_path / "first.hcl", tmp_path / "other.hcl"
    settings = {"probe_interval": 2.0, "suspicion_mult": 7}
    with run_cluster(size=1, config=probing_every("3s", first), settings=settings) as cluster:
        log = cluster.folder / "moot-1.log"
        until(lambda: "Tuning: probe_interval=3s, suspicion_mult=7" in log.read_text(), "the banner")
        do(cluster, f"add 1 config {probing_every('4s', other)}")
        do(cluster, f"restart 1 config {probing_every('500ms', other)}")
        other.write_text("")
        do(cluster, "restart 2")

        starts = [life for life in cluster.history().of(Life) if life.what is LifeEvent.STARTED]
        intervals = [(life.agent, life.timing and life.timing.probe_interval) for life in starts]
        assert intervals == [("moot-1", 3.0), ("moot-2", 4.0), ("moot-1", 0.5), ("moot-2", 2.0)]
        assert ProcessSession(cluster).default_within() == 60 * 4 * 7 / 4  # the slowest member's timing counts


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
def test_a_broken_file_ends_no_member_and_keeps_its_own_down_until_it_is_repaired(tmp_path: Path) -> None:
    file = tmp_path / "agent.hcl"
    with run_cluster(size=3) as cluster:
        do(cluster, f"restart 2 config {probing_every('2s', file)}")
        file.write_text("moot {")
        with pytest.raises(Refused, match=r"agent\.hcl"):
            do(cluster, "restart 2,3")
        assert not any(agent.has_ended for agent in cluster.status().agents)
        do(cluster, "kill 2")
        file.unlink()
        with pytest.raises(Refused, match=r"agent\.hcl"):
            do(cluster, "start 2")
        file.write_text("")
        do(cluster, "start 2")
        reach(cluster, "2,3 alive")

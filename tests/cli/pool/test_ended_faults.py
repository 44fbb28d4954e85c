"""`moot why` names every fault that can explain a problem, also one that has ended."""

import time
from pathlib import Path

import pytest

from moot.cli.pool.causes import processes_of, with_causes
from moot.cli.pool.diagnoses import Facts, Problem
from moot.cli.pool.local import local_agent
from moot.http.situations import Situation
from moot.lab.language.syntax import format_operation
from moot.lab.world.current_state import StateTracker
from tests.support.agents import do, run_cluster
from tests.support.runs import fault, history


def test_each_earlier_fault_of_the_period_is_found_once() -> None:
    texts = ["partition b", "loss 60% b", "cut b", "cut c>d", "cut a>b", "cut b", "cut b>a"]
    run = history(*(fault(10 * at, 10 * at + 5, text) for at, text in enumerate(texts, 1)), names="abcd")
    last = StateTracker.of(run).state(100).last_fault_against(["b"], "a", 80)
    assert last is not None
    assert format_operation(last.fault) == "cut b>a"
    earlier = [(format_operation(each), seconds_ago) for each, seconds_ago in last.earlier]
    assert earlier == [("cut b", 35), ("cut a>b", 45), ("loss 60% b", 75)]


@pytest.mark.slow
@pytest.mark.live
def test_a_later_fault_does_not_take_the_blame_for_earlier_suspicions(own_state_folder: Path) -> None:
    def evidence() -> str:
        local = local_agent(None)
        assert local is not None
        facts = Facts(observer="moot-1.global", members={}, processes=processes_of(local))
        (problem,) = with_causes([Problem(Situation.REFUTING, ["moot-3.global"], "it refuted")], facts, local)
        return problem.evidence

    with run_cluster(size=3) as cluster:
        for operation in ("loss 60% 3", "heal", "loss 20% 3"):
            do(cluster, operation)
            time.sleep(1.5)  # a fault that no member can notice does not count
        assert "`loss 60% moot-3` ended " in evidence()
        assert "moot has injected `loss 20% moot-3`" in evidence()
        do(cluster, "heal")
        assert "`loss 20% moot-3` ended " in evidence()
        assert "`loss 60% moot-3`" in evidence()

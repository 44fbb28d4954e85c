"""An operation followed by its undo gives the earlier state, whatever was active before."""

from contextlib import suppress
from random import Random

import pytest

from moot.lab.language import operations as op
from moot.lab.language.errors import Refused
from moot.lab.language.syntax import parse_operation, parse_operations
from moot.testing import SimulatedCluster

GROUPS = (["moot"], ["eu", "us"], ["1"], ["4711"])
FAULTS = (
    *("loss 10% {}", "loss 50% {}", "loss 100% {}", "cut {}", "cut {}>{}", "cut {} udp", "delay 5ms {}<>{}"),
    *("delay 50ms±20ms {}<>{}", "drop alive {}", "drop dead {}", "partition {}", "slow {} 5ms", "slow {} 9ms"),
    *("clock {} +5s", "clock {} -1s", "pause {}", "kill {}"),
)
OTHERS = (
    "heal",
    "heal cut {}",
    "heal loss",
    "clear",
    "resume {}",
    "start {}",
    "slow {} off",
    "clock {} reset",
    "add",
)


def state_of(cluster, names):
    """The changes of these members. Any other member counts only while it is running."""
    later = set(cluster._session.members()) - set(names)
    return set(cluster._session.changes()) ^ {op.Kill((name,)) for name in later}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(24))
def test_an_undo_restores_the_earlier_state(seed):
    rng, groups = Random(seed), GROUPS[seed % len(GROUPS)]
    with SimulatedCluster(group=[{"name": name, "size": 4 // len(groups)} for name in groups]) as cluster:
        first, *_, last = cluster.views()
        selectors = rng.sample(["1", "2", "1,2", "2-4", "!1", first, last, f"{groups[-1]}-*", "all"], 3)
        checked = 0
        for _ in range(25):
            form = rng.choice(FAULTS + OTHERS)
            text = form.format(*rng.choices(selectors, k=2))
            names = list(cluster._session.members())
            before = state_of(cluster, names)
            try:
                if form in FAULTS and rng.random() < 0.5:
                    with cluster.fault(text) as result:
                        pass
                else:
                    result = cluster.do(text)
                    assert result.undo or form not in FAULTS
                    if result.undo:
                        cluster.do(result.undo)
            except Refused:
                assert state_of(cluster, names) == before
                continue
            if isinstance(result.operation, op.Kill):  # the new process is not paused
                before -= {op.Pause((name,)) for name in result.agents}
            if form == "add":
                cluster.sleep(10)  # for its exit
            assert state_of(cluster, names) == before, (text, result.undo)
            checked += 1
            with suppress(Refused):
                cluster.do(text)
        assert checked >= 10


def test_undos_in_any_order_leave_nothing():
    with SimulatedCluster(3) as cluster:
        blocks = [cluster.fault(text) for text in ("slow 1,2 5ms", "slow 2,3 9ms", "slow all 7ms")]
        for block in blocks:
            block.__enter__()
        for block in (blocks[1], blocks[2]):
            block.__exit__(None, None, None)
        assert cluster.do("heal").faults == ["slow moot-1 5ms", "slow moot-2 5ms"]
        blocks[0].__exit__(None, None, None)
        assert cluster.do("heal").faults == []


def test_heal_cut_ends_a_total_loss_only_if_no_cut_matches():
    with SimulatedCluster(3) as cluster:
        assert cluster.do("loss 100% 3 and cut 3 and heal cut 3").faults == ["loss 100% moot-3"]
        assert cluster.do("heal cut 3").faults == []


@pytest.mark.parametrize("text", ["event and clear", "call and heal", "add and", "partition and 1"])
def test_the_word_and_can_still_be_an_argument(text):
    assert parse_operations(text) == [parse_operation(text)]


def test_the_undo_of_a_start_ends_each_member_in_the_way_it_had_ended():
    with SimulatedCluster(4) as cluster:
        cluster.do("leave 3 and kill 4")
        undo = cluster.do("start 3,4").undo
        assert undo == "leave 3 and kill 4"
        cluster.until("agreed")
        cluster.do(undo)
        cluster.until("3 left")
        cluster.do("start 3 and kill 3")
        assert cluster.do("start 3").undo == "kill 3"

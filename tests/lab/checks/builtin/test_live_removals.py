"""`no-live-removal` fails a request that names a running member, whoever sends it."""

import pytest
from msgspec.structs import replace

from moot.lab.checks.verdicts import Outcome
from moot.lab.history.records import Command, RemovalBegan
from moot.lab.language.operations import ForceLeave
from moot.testing import BlockingCluster, CheckFailed, NoLiveRemoval, SimulatedCluster
from tests.conftest import require_tool
from tests.support.runs import crash, fault, force_leave, history, life, pause, prune, saw, started, verdict

DENIED = Command(20, ForceLeave(("c",), by=("b",)), error="403", is_direct=True)


@pytest.mark.parametrize(
    ("records", "text"),
    [
        ([force_leave(20, "c")], "an operation, `force-leave c by a`, came while c was running"),
        ([*pause(10, 30, "c"), prune(20, "c")], "an operation, `prune c by a`, came while c was only paused"),
        ([*fault(10, 30, "partition a"), force_leave(20, "c")], "c was running, but cut off from a"),
        ([crash(10, "c"), started(15, "c"), force_leave(20, "c")], "came while c was running"),
        ([force_leave(20, "c"), crash(21, "c")], "came while c was running"),
        ([DENIED], "a direct request, `force-leave c by b`, came while c was running"),
        ([RemovalBegan(20, "b", "c"), DENIED], "`force-leave c by b`"),
        ([RemovalBegan(20, "b", "c"), crash(21, "b")], "a direct request to b to remove c came while"),
    ],
)
def test_a_request_for_a_running_member_fails(records, text):
    (evidence,) = verdict(history(records), "no-live-removal").evidence
    assert text in evidence.text


@pytest.mark.parametrize(
    "records",
    [
        pytest.param([*pause(10, 30, "c"), saw(15, "a", "c", "failed")], id="no request for a failed member"),
        pytest.param([crash(20, "c"), force_leave(20, "c"), started(21, "c")], id="a dead member"),
        pytest.param([life(19, "c", "leaving"), prune(20, "c"), life(22, "c", "left")], id="a leaving member"),
        pytest.param([force_leave(20, "x")], id="an outsider"),
        pytest.param([force_leave(9, "x"), replace(DENIED, is_direct=False)], id="a step that the lab has refused"),
    ],
)
def test_other_requests_pass(records):
    assert verdict(history(records), "no-live-removal")


def test_a_removal_that_the_lab_has_not_seen_does_not_pass():
    with SimulatedCluster(3) as cluster:
        cluster.do("kill 2 and force-leave 2")
        assert cluster.check(NoLiveRemoval()).metrics == {"requests": 1, "live_removals": 0}
        run = cluster.history()
    unseen = replace(run, records=[*run.records, saw(run.records[-1].at, "moot-1", "moot-3", "leaving")])
    assert verdict(unseen, "no-live-removal").outcome is Outcome.INCONCLUSIVE


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("user_namespaces", "own_state_folder")
@pytest.mark.parametrize(
    ("program", "command"),
    [
        ("nomad", "nomad server force-leave moot-2.global"),
        ("consul", "consul force-leave -http-addr={} moot-2"),  # to another host
    ],
)
def test_a_command_on_a_members_host_is_seen(program, command):
    require_tool(program, program)
    with BlockingCluster(2, program=program) as cluster:
        cluster.exec(1, *command.format(cluster.agent(2).seen_from_host().url).split()).check_returncode()
        cluster.do("force-leave 1")
        with pytest.raises(CheckFailed) as failure:
            cluster.check(NoLiveRemoval())
    texts = [each.text.partition(" by ")[0] for each in failure.value.verdict.evidence]
    assert texts == ["a direct request, `force-leave moot-2", "an operation, `force-leave moot-1"]

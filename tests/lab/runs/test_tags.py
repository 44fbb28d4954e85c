"""The operation `tag`, in the simulator and on real agents, and the runs that it must not fail."""

import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from moot.common.errors import ConfigError
from moot.lab.cluster.status import ClusterAgent, ClusterStatus
from moot.lab.history.records import Command
from moot.lab.language.errors import ClusterError, Unsupported
from moot.lab.language.goals import Agreed
from moot.lab.language.operations import Request, Tag
from moot.lab.language.scenario import RandomFaults
from moot.lab.language.syntax import parse_operation
from moot.lab.programs.description import local_spec
from moot.lab.programs.tags import confirm_tags
from moot.lab.runs.replay import omissions
from moot.lab.runs.simulated import run
from moot.lab.session.simulated import SimulatedSession
from moot.lab.session.simulator import SimulatedBackend
from moot.testing import BlockingCluster, Convergence, Group
from tests.support.simulated import do, scenario_of, wait

LONG = "x" * 400


def started(**cluster: Any) -> SimulatedSession:
    lab = SimulatedSession(scenario_of(tags={"color": "red", "old": "1"}, **cluster).cluster, seed=1)
    assert lab.start(within=10.0).reached
    return lab


def tags_of(lab: SimulatedSession, observer: str = "moot-1") -> Mapping[str, str]:
    hosts = lab.simulator.cluster.hosts
    return hosts[observer].serf.table[hosts["moot-3"].member].tags


def test_the_syntax_sets_and_removes_tags() -> None:
    expected = Tag(("3",), (("a", "b=c-"), ("my key", "")), removed=("old",))
    assert parse_operation("tag 3 a=b=c- old- my%20key=") == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        *((text, "write it as: tag MEMBERS") for text in ("tag 3", "tag 3 a", "tag 3 =b", "tag 3 -", "tag a=b")),
        ("tag 3 a=1 a-", "named twice"),
        ("tag 3 a=%fe", "must be UTF-8"),
        ("tag 3 a=\udcfe", "must be UTF-8"),
    ],
)
def test_an_invalid_change_is_refused(text: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        parse_operation(text)


def test_agreed_waits_for_new_tags_and_a_restart_restores_the_old_ones() -> None:
    lab = started()
    lab.begin(parse_operation("tag 3 color=blue old-"))
    assert not lab.until(Agreed(), 30).is_immediate
    assert tags_of(lab) == {"color": "blue"}
    lab.do(parse_operation("restart 3"))
    assert lab.until(Agreed(), 60).reached
    assert tags_of(lab) == {"color": "red", "old": "1"}


@pytest.mark.parametrize(
    ("pool", "change", "message"),
    [
        ("serf", f"a={LONG} b={LONG}", "limit of 512 bytes"),
        ("serf", "role=nomad", "not allowed in a serf pool"),
        ("nomad", "a=b region-", "the agent itself sets the tag region"),
    ],
    ids=["too large", "role", "reserved"],
)
def test_tags_that_an_agent_refuses_change_nothing(pool: str, change: str, message: str) -> None:
    lab = started(pool=pool)
    before = tags_of(lab, "moot-3")
    with pytest.raises(ClusterError, match=message):
        lab.do(parse_operation(f"tag 3 {change}"))
    assert tags_of(lab, "moot-3") == before


def with_slow_requests(lab: SimulatedSession, monkeypatch: pytest.MonkeyPatch, seconds: float = 2.0) -> None:
    """A request for the color blue takes that many seconds to reach its member."""
    call = lab.simulator.call

    async def slow_call(name: str, request: Request) -> object:
        if isinstance(request, Tag) and ("color", "blue") in request.tags:
            await lab.simulator.scheduler.until(lambda: False, within=seconds)
        return await call(name, request)

    monkeypatch.setattr(lab.simulator, "call", slow_call)


def test_two_tags_on_one_member_run_in_order(monkeypatch: pytest.MonkeyPatch) -> None:
    lab = started()
    with_slow_requests(lab, monkeypatch)
    lab.begin(parse_operation("tag all color=blue"))
    lab.begin(parse_operation("tag 3 color=green"))
    assert lab.until(Agreed(), 30).reached
    assert tags_of(lab)["color"] == "green"


def test_a_leave_does_not_overtake_a_waiting_tag(monkeypatch: pytest.MonkeyPatch) -> None:
    lab = started()
    with_slow_requests(lab, monkeypatch, seconds=10.0)
    for text in ("tag 3 color=blue", "tag 3 state=draining", "leave 3"):
        lab.begin(parse_operation(text))
    lab.finish()
    ended = [(each.operation.verb, each.error) for each in lab.history().of(Command)]
    assert ended == [("tag", ""), ("tag", ""), ("leave", "")]


def test_a_waiting_tag_does_not_reach_the_next_process(monkeypatch: pytest.MonkeyPatch) -> None:
    lab = started()
    with_slow_requests(lab, monkeypatch)
    for text in ("tag 3 color=blue", "tag 3 late=1", "restart 3"):
        lab.begin(parse_operation(text))
    lab.finish()
    assert "late" not in tags_of(lab, "moot-3")
    assert lab.history().of(Command)[-1].is_excused


def test_agreed_does_not_wait_for_a_tag_whose_member_is_paused(monkeypatch: pytest.MonkeyPatch) -> None:
    lab = started()
    with_slow_requests(lab, monkeypatch, seconds=100.0)
    lab.begin(parse_operation("tag 3 color=blue"))
    lab.do(parse_operation("pause 3"))
    assert lab.until(Agreed(), 60).reached
    lab.do(parse_operation("resume 3"))
    assert lab.until(Agreed(), 120).reached
    assert tags_of(lab)["color"] == "blue"


def test_the_next_step_waits_for_a_tag(monkeypatch: pytest.MonkeyPatch) -> None:
    """A real request takes time. A kill must not overtake it, just as in the simulator."""
    call = SimulatedBackend.call

    async def slow_call(backend: SimulatedBackend, name: str, request: Tag) -> object:
        await backend.scheduler.until(lambda: False, within=0.1)
        return await call(backend, name, request)

    monkeypatch.setattr(SimulatedBackend, "call", slow_call)
    commands = run(scenario_of(do("tag 3 a=b", after=0.0), do("kill 3", after=0.0)), 1).history.of(Command)
    assert [(each.operation.verb, each.error) for each in commands] == [("tag", ""), ("kill", "")]


def test_an_error_counts_only_if_the_tags_have_not_changed() -> None:
    request = Tag(("c",), (("a", "1"),), removed=("b",))
    confirm_tags(request, lambda: {"a": "1"}, "the broadcast timed out")
    for listed in ({"a": "1", "b": "2"}, dict[str, str]()):
        with pytest.raises(ClusterError, match="too large"):
            confirm_tags(request, listed.copy, "too large")


def test_a_member_must_list_the_tags_that_it_has_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    request = Tag(("c",), (("a", "1"),))
    confirm_tags(request, [{"a": "1"}, {}].pop, "")
    monkeypatch.setattr("moot.lab.programs.tags.PATIENCE", 0.0)
    with pytest.raises(ClusterError, match="c has accepted the new tags, but does not list itself with them"):
        confirm_tags(request, dict, "")


def test_saving_warns_only_of_changes_without_an_operation() -> None:
    lab = started()
    lab.do(parse_operation("tag 2,3 a=1"))
    lab.sleep_until(lab.now + 1)
    lab.do(parse_operation("restart 2"))
    host = lab.simulator.cluster.hosts["moot-3"]
    host.serf.set_tags(host.now, {"direct": "yes"})
    agents = [ClusterAgent(name, name, "moot", "", {}) for name in lab.members()]
    status = ClusterStatus(name="saved", spec=local_spec(size=4), pid=1, directory="", agents=agents, faults=[])
    assert omissions(status, lab.history()) == ["Omitted: a change of the tags of moot-3 that no operation caused."]


@pytest.mark.slow
def test_a_slow_broadcast_is_no_error() -> None:
    assert run(scenario_of(do(f"tag all color={LONG}"), wait("agreed"), size=30, profile="lan"), 1).as_expected


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 6))
def test_correct_agents_pass_with_tags_under_random_faults(seed: int) -> None:
    faults = RandomFaults(faults=("tag", "tag", "kill", "restart", "pause", "partition", "drop", "loss"), lasts=60.0)
    result = run(scenario_of(faults, size=5), seed)
    assert result.as_expected, result.verdicts


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("serf_binary", "own_state_folder")
def test_real_agents_change_their_tags() -> None:
    groups = [Group(name="moot", size=2), Group(name="serf", size=1, program="serf")]
    with BlockingCluster(group=groups, tags={"old": "1"}) as cluster:

        def listed() -> list[Mapping[str, str]]:
            return [member["Tags"] for member in cluster.client("moot-1").members()["Members"]]

        cluster.do("tag 2,3 color=blue old-")
        for member in (2, 3):
            with pytest.raises(ClusterError, match="limit of 512 bytes"):
                cluster.do(f"tag {member} a={LONG} b={LONG}")
            with pytest.raises(ClusterError, match="not allowed in a serf pool"):
                cluster.do(f"tag {member} role=nomad")
        cluster.until("agreed")
        assert listed() == [{"old": "1"}, {"color": "blue"}, {"color": "blue"}]

        # moot serves U+FFFD in place of this byte, as Go does
        serf = cluster.agents[-1]
        subprocess.run(["serf", "tags", f"-rpc-addr={serf.rpc}", "-set", b"a=\xfe"], check=True)
        cluster.until(lambda _: "a" in listed()[2])
        cluster.until("agreed")
        cluster.check(Convergence())


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
def test_other_programs_are_referred_to_call(tmp_path: Path) -> None:
    recipe = tmp_path / "idle.toml"
    recipe.write_text('command = "sleep 1000"')
    refusal = pytest.raises(Unsupported, match=r"add an operation for that to \[operations\] .* `call`")
    with BlockingCluster(1, program=str(recipe), network="loopback") as cluster, refusal:
        cluster.do("tag 1 a=b")

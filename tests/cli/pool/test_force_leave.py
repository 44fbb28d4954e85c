"""`moot force-leave` with more names than one request may have, unknown names, and members that take time to go."""

import json
from collections.abc import Mapping
from functools import partial
from subprocess import CompletedProcess
from typing import Any
from unittest.mock import Mock, patch

import click
import pytest
import trio
from msgspec.structs import replace

from moot.cli.names import full_name
from moot.cli.pool import membership
from moot.cli.pool.local import LocalAgent
from moot.gossip.serf.members import MemberStatus
from moot.http.client.nomad import Member
from moot.http.messages import HttpError
from moot.http.schema import ForceLeaveReport, ForceLeaveResult
from moot.http.situations import Situation, explain
from moot.lab.cluster.status import ClusterStatus
from moot.lab.interpreter.result import OperationResult
from moot.lab.language import operations as op
from moot.lab.language.views import Status
from tests.cli.commands import moot
from tests.cli.responses import cluster_agent, cluster_status
from tests.http.fakes import fake_member, three_servers
from tests.http.servers import serving_api

NAMES = [f"spot-{number}.global" for number in range(130)]


async def force_leave(*arguments: str, refused: str = "") -> CompletedProcess[str]:
    """Run the command against an agent that lists NAMES as failed. A request with the name `refused` fails."""
    agent = three_servers()
    agent.fake.table += [fake_member(name, "127.0.0.9", status=MemberStatus.FAILED) for name in NAMES]

    def resolve_name(name: str) -> str:
        if name == refused:
            raise HttpError(503, "too busy")
        return name

    async def mark_as_left(name: str, *, prune: bool) -> None:
        agent.fake.set_status(name, MemberStatus.LEFT)

    with (
        patch.object(agent.pool.requests, "resolve_name", resolve_name),
        patch.object(agent.fake, "force_leave", mark_as_left),
    ):
        async with serving_api(agent) as live:
            command = partial(moot, "force-leave", *arguments, "--address", str(live.address))
            return await trio.to_thread.run_sync(command)


def lines_for(names: list[str]) -> list[str]:
    return [f"{name}: failed -> left, as s1.global sees it" for name in names]


async def test_each_member_is_forced_to_leave_once() -> None:
    done = await force_leave(*NAMES, "spot-0")
    assert (done.returncode, done.stdout.splitlines()) == (0, lines_for(NAMES))


async def test_if_a_later_request_fails_each_member_still_has_a_result() -> None:
    done = await force_leave(*NAMES, refused=NAMES[64])
    assert (done.returncode, done.stdout.splitlines()) == (1, lines_for(NAMES[:64]))
    assert "too busy" in done.stderr
    results = json.loads((await force_leave(*NAMES, "--json", refused=NAMES[64])).stdout)["results"]
    assert [(each["name"], each["done"]) for each in results] == [(name, name in NAMES[:64]) for name in NAMES]
    assert ["too busy" in each["note"] for each in results[64:]] == [True] * 64 + [False] * 2


async def test_if_the_first_request_fails_only_the_error_is_shown() -> None:
    done = await force_leave(*NAMES, refused=NAMES[0])
    assert (done.returncode, done.stdout, done.stderr.count("too busy")) == (1, "", 1)


@pytest.mark.parametrize(
    ("name", "hint"),
    [("db", "`moot members` lists all members."), ("web-3", "did you mean web-2?")],
)
def test_an_older_agent_may_know_a_member_that_is_to_be_removed(name: str, hint: str) -> None:
    listed = [Member(Name="web-2", Addr="10.0.0.2", Port=4648, Status="failed", Tags={})]

    def error(*, to_remove: bool) -> str:
        with pytest.raises(click.ClickException) as raised:
            full_name("http://10.0.0.1:4646", "web-1", listed, name, to_remove=to_remove)
        return raised.value.message

    assert error(to_remove=True).endswith(f"{hint} If {name} failed before this agent joined, ask an older agent")
    assert "older" not in error(to_remove=False)


class SlowCluster:
    """A local cluster, and its clock. Each member that is forced out is `leaving` for a while, and then as in `ends`.

    That takes 6 s, unless `delays` has another time for the member.
    """

    def __init__(self, ends: Mapping[str, str], delays: Mapping[str, float] | None = None) -> None:
        self.now = 0.0
        self.sent_at: dict[str, float] = {}
        self._ends = ends
        self._delays = delays or {}

    def _sleep(self, seconds: float) -> None:
        self.now += seconds

    def _listed_as(self, name: str) -> str:
        if name not in self.sent_at:
            return "alive"
        return "leaving" if self.now < self.sent_at[name] + self._delays.get(name, 6) else self._ends[name]

    def status(self) -> ClusterStatus:
        view = {name: self._listed_as(name) for name in ("a-1", *self._ends) if self._listed_as(name) != "none"}
        ended = [cluster_agent(name, state="ended") for name in self._ends]
        return cluster_status({"a-1": view}, cluster_agent("a-1"), *ended)

    def do(self, request: op.ForceLeave | op.Prune) -> OperationResult:
        self.sent_at[request.member[0]] = self.now
        statuses = (Status.ALIVE, Status.LEAVING)
        return OperationResult(operation=replace(request, by=("a-1",)), text="", problem="leaving", statuses=statuses)

    def force_leave(self, *, prune: bool) -> list[ForceLeaveResult]:
        cluster: Any = self
        local = LocalAgent(cluster, self.status(), cluster_agent("a-1"), is_chosen=False)
        with patch.object(membership, "time", Mock(monotonic=lambda: self.now, sleep=self._sleep)):
            return membership._force_leave_locally(local, list(self._ends), prune=prune, force=False).results


@pytest.mark.parametrize(("prune", "end", "after"), [(True, "none", "gone"), (False, "left", "left")])
def test_all_requests_are_sent_before_the_wait_and_a_late_refutation_is_named(
    prune: bool, end: str, after: str
) -> None:
    cluster = SlowCluster({"a-2": end, "a-3": "alive", "a-4": end})
    results = [(result.after, result.done, result.note) for result in cluster.force_leave(prune=prune)]
    assert results == [(after, True, ""), ("alive", False, explain(Situation.FORCED)), (after, True, "")]
    assert list(cluster.sent_at.values()) == [0, 0, 0]
    assert cluster.now == pytest.approx(6, abs=0.5)


def test_ignored_prunes_share_one_time_limit() -> None:
    cluster = SlowCluster(dict.fromkeys(["a-2", "a-3", "a-4"], "left"))
    results = [(result.after, result.done, result.note) for result in cluster.force_leave(prune=True)]
    assert results == [("left", False, "it is still left; check again in a moment")] * 3
    assert cluster.now == pytest.approx(10, abs=0.5)


def test_each_force_leave_has_its_own_time_limit() -> None:
    delays = {"a-2": 75, "a-3": 150, "a-4": 1000}
    cluster = SlowCluster(dict.fromkeys(delays, "left"), delays)
    assert [result.after for result in cluster.force_leave(prune=False)] == ["left", "left", "leaving"]
    assert cluster.now == pytest.approx(150 + 90, abs=0.5)


@pytest.mark.parametrize(
    ("status", "answered", "done", "seconds"),
    [("left", "0", True, 6), ("alive", "0", False, 6), ("leaving", "2", False, 6), ("leaving", "0", False, 90)],
    ids=["crashed", "refutes", "answers a probe", "never detected"],
)
def test_any_agent_is_given_time_to_notice_a_crash(
    status: str, answered: str, done: bool, seconds: int, capsys: pytest.CaptureFixture[str]
) -> None:
    sleeps: list[float] = []

    def view() -> Mock:
        is_late = sum(sleeps) >= 6
        member = Mock(status=status if is_late else "leaving", udp=Mock(answered=None))
        member.name, member.tcp.answered = "b", answered if is_late else "0"
        return Mock(time="1", members=[member])

    result = ForceLeaveResult(name="b", before="alive", after="leaving", done=False, note="it is still leaving")
    client = Mock(view=view, force_leave_each=lambda *_, **__: ForceLeaveReport("a", [result]))
    listed = Mock(members=[Member(Name="b", Addr="10.0.0.2", Port=4648, Status="alive", Tags={})])
    clock = Mock(monotonic=lambda: sum(sleeps), sleep=sleeps.append)
    with patch.multiple(membership, time=clock, member_list=lambda _: listed, missing_members=lambda _: []):
        membership._force_leave_by_api(client, ["b"], prune=False, force=False)
    assert (result.after, result.done, sum(sleeps)) == (status, done, seconds)
    assert capsys.readouterr().err == "waiting until a notices that b has exited\n"


def test_a_member_that_the_cluster_did_not_start_may_have_crashed_too() -> None:
    cluster = SlowCluster({"guest": "left"})
    status = cluster.status
    cluster.status = lambda: replace(status(), agents=[cluster_agent("a-1")])
    with patch.object(membership, "_subjects", lambda _, name: [name]):
        (result,) = cluster.force_leave(prune=False)
    assert (result.after, result.done) == ("left", True)

"""The history of moot's agents has what their API serves, wherever that differs from their engine."""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from moot.gossip.address import MAPPED_IPV4, Address
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.serf.events import MemberChange, MemberEvent
from moot.gossip.serf.members import MemberStatus, SerfMember, encode_tags
from moot.gossip.swim.events import Refutation
from moot.http.encoding import encode
from moot.http.messages import Response
from moot.http.nomad_schema import MemberInfo, MembersResponse
from moot.lab.history.observer import metadata_of
from moot.lab.history.records import Command, Listing, Record, Refuted, RemovalBegan, Seen
from moot.lab.programs.moot.served_list import RETRY_INTERVAL, WAIT_MAX, ServedList
from moot.testing import ApiClient, BlockingCluster, Detection
from tests.cli.commands import moot

ALIVE = SerfMember(Member("c", Address.parse("10.0.0.3", 1), 1, SwimStatus.ALIVE), MemberStatus.ALIVE)
FAILED = replace(ALIVE, status=MemberStatus.FAILED)
OWN_NAME = "a.global"


def with_record(**changes: object) -> SerfMember:
    return replace(ALIVE, record=replace(ALIVE.record, **changes))


class Agent:
    """An engine and an API that a test controls separately. The API needs `delay` seconds to respond."""

    def __init__(self) -> None:
        self.records: list[Record] = []
        self.list = ServedList("a", self.records.append)
        self.served: Sequence[SerfMember] | Response | Exception = []
        self.delay = 0.0
        self.requests = 0

    def engine_lists(self, member: SerfMember) -> None:
        self.list.observer.on_event(trio.current_time(), MemberEvent(MemberChange.UPDATE, member))

    async def get(self) -> Response:
        self.requests += 1
        served = self.served
        await trio.sleep(self.delay)
        if isinstance(served, Exception):
            raise served
        if isinstance(served, Response):
            return served
        return Response(body=encode(MembersResponse([MemberInfo.of(member) for member in served], "", "", "")))

    def statuses(self) -> list[str]:
        return [record.status for record in self.records if isinstance(record, Seen)]


@pytest.fixture
async def agent(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> Agent:
    """An agent that has listed c as alive for one second. Its records begin after that."""
    monkeypatch.setattr("moot.lab.programs.moot.served_list.time", SimpleNamespace(monotonic=trio.current_time))
    agent = Agent()
    agent.served = [ALIVE]
    agent.engine_lists(ALIVE)
    nursery.start_soon(agent.list.follow, OWN_NAME, agent.get)
    await trio.sleep(1)
    agent.records.clear()
    return agent


@pytest.mark.parametrize(
    "member",
    [
        FAILED,
        with_record(address=Address(b"", 1)),
        with_record(address=Address.parse("::1", 1)),
        with_record(address=Address(MAPPED_IPV4 + bytes(4), 1)),
        with_record(meta=b"\xff\x81\xa1a\xa1\xfe"),
        with_record(versions=b""),
        with_record(name="\udcfe"),
    ],
    ids=["failed", "no address", "IPv6", "mapped", "a tag is not UTF-8", "no versions", "a name is not UTF-8"],
)
async def test_a_correct_api_leaves_the_engines_record(
    agent: Agent, autojump_clock: MockClock, member: SerfMember
) -> None:
    agent.served = list({"c": ALIVE, member.name: member}.values())
    agent.engine_lists(member)
    await trio.sleep(5)
    (seen,) = agent.records
    assert isinstance(seen, Seen)
    assert (seen.at, seen.incarnation) == (1, 1)
    assert agent.requests == 2


@pytest.mark.parametrize(
    ("served", "status"),
    [
        ([FAILED], "failed"),
        ([], "none"),
        ([ALIVE, FAILED, ALIVE], "failed"),
        ([with_record(meta=encode_tags({"a": "b"}))], "alive"),
        ([with_record(versions=bytes(6))], "alive"),
        ([with_record(address=Address.parse("10.0.0.9", 1))], "alive"),
    ],
    ids=["status", "omitted", "twice", "tags", "versions", "address"],
)
async def test_a_wrong_entry_replaces_the_engines_once(
    agent: Agent, autojump_clock: MockClock, served: list[SerfMember], status: str
) -> None:
    agent.served = served
    agent.engine_lists(ALIVE)
    await trio.sleep(5)
    (seen,) = agent.records
    assert isinstance(seen, Seen)
    assert (seen.status, seen.incarnation) == (status, None)


@pytest.mark.parametrize(
    "wrong", [{"meta": encode_tags({"a": "b"})}, {"versions": bytes(6)}], ids=["tags", "versions"]
)
async def test_the_agents_own_entry_keeps_the_engines_metadata_but_not_its_status(
    agent: Agent, autojump_clock: MockClock, wrong: dict[str, object]
) -> None:
    served = with_record(name=OWN_NAME, **wrong)
    agent.served = [ALIVE, served]
    agent.engine_lists(with_record(name=OWN_NAME))
    await trio.sleep(1)
    agent.served = [ALIVE, replace(served, status=MemberStatus.FAILED)]
    agent.list.note_change()
    await trio.sleep(1)
    assert agent.statuses() == ["alive", "failed"]
    assert {seen.metadata for seen in agent.records if isinstance(seen, Seen)} == {metadata_of(ALIVE.record)}


async def test_a_member_that_only_the_api_lists_is_recorded(agent: Agent, autojump_clock: MockClock) -> None:
    agent.served = [ALIVE, with_record(name="x")]
    agent.list.note_change()
    await trio.sleep(1)
    agent.served = [ALIVE]
    await trio.sleep(1)
    assert agent.statuses() == ["alive", "none"]


@pytest.mark.parametrize("delay", [0.0, WAIT_MAX / 3])
async def test_a_late_list_is_blamed_only_for_its_delay(
    agent: Agent, autojump_clock: MockClock, delay: float
) -> None:
    agent.delay = delay
    agent.engine_lists(FAILED)
    await trio.sleep(delay / 2)
    agent.engine_lists(replace(FAILED, ltime=2))  # during the request
    await trio.sleep(0.5)
    agent.served = [FAILED]
    await trio.sleep(5)
    assert agent.statuses() == ["alive", "failed"]
    assert 1.5 <= agent.records[-1].at <= 1.5 + RETRY_INTERVAL + 3 * delay


async def test_a_change_during_a_request_is_no_difference(agent: Agent, autojump_clock: MockClock) -> None:
    agent.delay = 0.5
    agent.list.note_change()
    await trio.sleep(0.2)
    agent.served = [FAILED]
    agent.engine_lists(FAILED)
    await trio.sleep(5)
    assert agent.statuses() == ["failed"]


async def test_only_observations_wait_for_a_slow_api_and_only_briefly(
    agent: Agent, autojump_clock: MockClock
) -> None:
    agent.delay = 1000
    agent.engine_lists(FAILED)
    agent.list.observer.on_event(1.0, Refutation(2, "b"))
    assert [type(record) for record in agent.records] == [Refuted]
    await trio.sleep(WAIT_MAX * 1.01)
    assert agent.statuses() == ["failed"]


@pytest.mark.parametrize(
    "error", [Response(b"broken", status=500), Response(body=b"[]"), KeyError("a bug")], ids=repr
)
async def test_an_error_makes_the_list_unreadable_until_it_is_served_again(
    agent: Agent, autojump_clock: MockClock, error: Response | Exception
) -> None:
    agent.served = error
    agent.list.note_change()
    await trio.sleep(1)
    agent.served = [ALIVE]
    await trio.sleep(1)
    assert [record.is_readable for record in agent.records if isinstance(record, Listing)] == [False, True]


async def test_a_list_that_hangs_is_unreadable_until_a_later_request_is_answered(
    agent: Agent, autojump_clock: MockClock
) -> None:
    agent.delay = 1e6
    agent.engine_lists(ALIVE)
    agent.list.note_change()
    await trio.sleep(5)
    assert len([record for record in agent.records if isinstance(record, Listing)]) == 1
    agent.delay = 0.0
    await trio.sleep(10)
    assert len([record for record in agent.records if isinstance(record, Listing)]) == 2


BROKEN_API = """
from moot.http.handlers.agent_api import AgentApi
from moot.http.messages import Response

correct = AgentApi.members

async def members(self, request):
    body = (await correct(self, request)).body
    return {}

AgentApi.members = members
"""


def break_api(response: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let new agents serve this expression as their member list. `body` is the correct one."""
    (folder / "sitecustomize.py").write_text(BROKEN_API.format(response))
    monkeypatch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
@pytest.mark.parametrize(
    ("response", "step", "expected"),
    [
        ("Response(body=body.replace(b'failed', b'alive'))", "kill 3", "convergence: moot-. listed moot-3 as alive"),
        ("Response(status=500)", "kill 3", "responsiveness: .*members: 500"),
        ("Response(body=body.replace(b'blue', b'red'))", "tag 3 color=blue", "does not list itself with them"),
    ],
    ids=["a wrong status", "an error", "wrong tags"],
)
def test_a_run_fails_if_only_the_api_is_broken(
    response: str, step: str, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    break_api(response, tmp_path, monkeypatch)
    (tmp_path / "case.toml").write_text(f"""name = "case"
cluster.size = 3
step = [{{ do = "{step}" }}]
expect = [{{ check = "convergence", within = "8s" }}, {{ check = "responsiveness", within = "8s", lenient = true }}]
""")
    done = moot("lab", "run", str(tmp_path / "case.toml"))
    assert done.returncode == 1, done
    assert re.search(expected, done.stdout), done


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
@pytest.mark.parametrize(
    ("pool", "change", "expected"),
    [
        ("serf", "b'blue', b'red'", "stale tags"),
        ("nomad", "b'ProtocolCur\":2', b'ProtocolCur\":3'", "stale versions"),
    ],
    ids=["tags", "versions"],
)
def test_a_run_does_not_pass_if_the_api_is_wrong_about_all_members_alike(
    pool: str, change: str, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    break_api(f"Response(body=body.replace({change}))", tmp_path, monkeypatch)
    (tmp_path / "case.toml").write_text(f"""name = "case"
cluster = {{ size = 3, pool = "{pool}", tags.color = "blue" }}
start_within = "30s"
step = [{{ do = "kill 3" }}]
""")
    done = moot("lab", "run", str(tmp_path / "case.toml"))
    assert done.returncode != 0, done
    assert expected in done.stdout, done


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
def test_a_direct_force_leave_is_recorded_from_its_beginning() -> None:
    with BlockingCluster(3) as cluster:
        cluster.do("kill 3")
        cluster.until("3 failed")
        ApiClient(cluster.agents[0].url).force_leave(cluster.agents[2].member)
        cluster.until(lambda _: any(command.is_direct for command in cluster.history().of(Command)))
        assert [(each.agent, each.member) for each in cluster.history().of(RemovalBegan)] == [("moot-1", "moot-3")]
        cluster.until("3 left")
        cluster.check(Detection())

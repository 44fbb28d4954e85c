"""What the recorded cases do not show of Nomad's endpoints."""

import gzip
import signal
from pathlib import Path
from types import SimpleNamespace

import pytest

from moot.gossip.serf.members import MemberStatus
from moot.http.agent_api import MembersResponse
from tests.api.live import serving_api
from tests.api.scripted import ScriptedAgent, identity, made, server_tags, three
from tests.api.stage import server, staged


async def test_the_member_list_is_encoded_once_per_change() -> None:
    agent = three()
    async with serving_api(agent) as live:
        first = await live.ask("GET", "/v1/agent/members")
        calls = agent.fake.members_calls
        compressed = await live.ask("GET", "/v1/agent/members", [("Accept-Encoding", "gzip")])
        assert gzip.decompress(compressed.body) == first.body
        assert agent.fake.members_calls == calls
        agent.fake.set_status("s3.global", MemberStatus.FAILED)
        changed = await live.ask("GET", "/v1/agent/members")
        assert [it["Status"] for it in changed.json()["Members"]] == ["alive", "alive", "failed"]
        indented = (await live.ask("GET", "/v1/agent/members?pretty")).text
        assert indented.startswith('{\n    "Members": [\n        {\n            "Addr": "127.0.0.2",\n')


async def test_names_may_have_any_bytes_and_errors_of_the_node_are_returned() -> None:
    agent = three()
    async with serving_api(agent) as live:
        await live.ask("PUT", "/v1/agent/force-leave?node=a%20b+c%E9.global&prune=T")
        assert agent.fake.calls == [("force_leave", "a b c\udce9.global", True)]
        agent.fake.refusal = "timed out"
        answer = await live.ask("PUT", "/v1/agent/force-leave?node=x")
        assert (answer.status, answer.text) == (500, "timed out")
        answer = await live.ask("PUT", "/v1/agent/join?address=x")
        assert (answer.status, answer.json()) == (200, {"error": "timed out", "num_joined": 0})
        answer = await live.ask("PUT", "/v1/agent/join?" + "&".join(["address=10.255.0.1"] * 65))
        assert (answer.status, answer.text) == (400, "more than 64 values of address")


async def test_the_leader_is_the_live_server_with_the_lowest_name() -> None:
    agent = three()
    async with serving_api(agent, leader_timeout=0) as live:
        for name, leader in (("s1.global", "127.0.0.2"), ("s2.global", "127.0.0.3"), ("s3.global", "127.0.0.4")):
            assert (await live.ask("GET", "/v1/status/leader")).json() == f"{leader}:4647"
            stats = (await live.ask("GET", "/v1/agent/self")).json()["stats"]["nomad"]
            assert (stats["leader"], stats["leader_addr"]) == (str(name == "s1.global").lower(), f"{leader}:4647")
            agent.fake.set_status(name, MemberStatus.FAILED)
        answer = await live.ask("GET", "/v1/status/leader")
        assert (answer.status, answer.text) == (500, "No cluster leader")
        assert (await live.ask("GET", "/v1/status/leader?stale")).json() == ""
        assert len((await live.ask("GET", "/v1/status/peers?stale")).json()) == 3


async def test_members_without_the_tags_of_a_server_are_no_peers() -> None:
    agent = three()
    wrong = (
        {"role": "x"},
        {"port": ""},
        {"port": "46x"},
        {"build": "one"},
        {"expect": "x"},
        {"raft_vsn": ""},
        {"vsn": "1.0"},
    )
    agent.fake.table += [made(f"x{n}", "127.0.0.9", server_tags() | tags) for n, tags in enumerate(wrong)]
    async with serving_api(agent) as live:
        assert (await live.ask("GET", "/v1/status/peers")).json() == [f"127.0.0.{n}:4647" for n in (2, 3, 4)]


async def test_in_a_serf_pool_all_members_are_servers() -> None:
    members = [made("b", "::1", {}, port=7946), made("a", "127.0.0.4", {"port": "99", "region": "eu"})]
    async with serving_api(ScriptedAgent(identity("b", pool="serf"), members)) as live:
        assert (await live.ask("GET", "/v1/regions")).json() == ["eu", "global"]
        assert (await live.ask("GET", "/v1/status/leader")).json() == "[::1]:7946"
        assert (await live.ask("GET", "/v1/status/leader?region=eu")).json() == "127.0.0.4:99"


async def test_a_client_agent_sends_the_token_to_its_servers() -> None:
    sent = []

    async def call_any(servers: list[str], method: str, kind: type, **more: object) -> MembersResponse:
        sent.append((servers, method, more["token"]))
        return MembersResponse([], "dc1", "s1", "global")

    agent = ScriptedAgent(identity("c1", is_server=False), servers=["127.0.0.2:4647"])
    agent.rpc = SimpleNamespace(call_any=call_any)
    async with serving_api(agent) as live:
        await live.ask("GET", "/v1/agent/members", [("X-Nomad-Token", "t")])
    assert sent == [(["127.0.0.2:4647"], "Status.Members", "t")]


@pytest.mark.live
def test_a_reload_changes_the_access_token(tmp_path: Path) -> None:
    with staged(tmp_path, server(moot={"token": "old"})) as stage:
        (agent,) = stage.agents

        def status(token: str) -> int:
            return agent.ask("GET", "/v1/agent/members", {"X-Nomad-Token": token}).status

        assert (status("old"), status("new")) == (200, 403)
        (tmp_path / "s1.json").write_text('{"moot": {"token": "new"}}')
        agent.process.send_signal(signal.SIGHUP)
        stage.wait(lambda: status("new") == 200)
        assert status("old") == 403

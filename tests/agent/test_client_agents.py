"""Client mode with whole agents: servers and clients are processes."""

import json
import signal
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

import pytest

from moot.http.client import ApiError
from tests.api.situations import PATIENCE, Agent, Stage, staged
from tests.cli.commands import moot
from tests.support.certificates import Authority
from tests.support.processes import HTTP_PORT

pytestmark = pytest.mark.live


@pytest.fixture(scope="module")
def pool(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    """s1 and s2 in global, e1 in eu, and the client c1 of s1."""
    with staged(tmp_path_factory.mktemp("agents")) as stage:
        for name, number, region in (("s1", 1, "global"), ("s2", 2, "global"), ("e1", 3, "eu")):
            stage.start(name, number, "--region", region)
        stage.join()
        client = stage.start("c1", 11, "--client", "--servers", stage.place.host(1))
        servers = [f"{stage.place.host(number)}:4647" for number in (1, 2)]
        stage.wait(lambda: json.loads(client.api.request("GET", "/v1/agent/servers")) == servers)
        yield stage


def agent_of(stage: Stage, name: str) -> Agent:
    return next(agent for agent in stage.agents if agent.name == name)


def ask(agent: Agent, path: str, **query: str) -> object:
    """The JSON of a response; of an error its status and text."""
    try:
        return json.loads(agent.api.request("GET", path, list(query.items())))
    except ApiError as error:
        return error.status, error.body


@pytest.mark.parametrize("asked", ["s1", "c1"])
def test_requests_about_another_region_are_answered_by_its_servers(pool: Stage, asked: str) -> None:
    agent, eu = agent_of(pool, asked), f"{pool.place.host(3)}:4647"
    assert ask(agent, "/v1/status/leader", region="eu") == eu
    assert ask(agent, "/v1/status/peers", region="eu") == [eu]
    assert ask(agent, "/v1/regions", region="eu") == ["eu", "global"]
    members = agent.api.request("GET", "/v1/agent/members", [("region", "eu")])
    assert {member["Name"] for member in json.loads(members)["Members"]} == {"s1.global", "s2.global", "e1.eu"}
    own = f"{pool.place.host(1)}:4647"
    assert ask(agent, "/v1/status/leader", region="global") == ask(agent, "/v1/status/leader") == own
    refusal = "No path to region" if asked == "s1" else "rpc error: No path to region"
    for path in ("/v1/status/leader", "/v1/status/peers"):
        assert ask(agent, path, region="mars") == (500, refusal)


def test_a_client_shows_the_view_of_its_server_and_its_own_statistics(pool: Stage) -> None:
    client = agent_of(pool, "c1")
    assert client.api.members()["ServerName"] in ("s1", "s2")
    itself = client.api.self_()
    assert (itself["member"]["Name"], itself["member"]["Status"], itself["member"]["Tags"]) == ("", "none", None)
    assert set(itself["stats"]) == {"client", "runtime"}
    assert itself["stats"]["client"]["known_servers"] == f"{pool.place.host(1)}:4647,{pool.place.host(2)}:4647"
    assert itself["config"]["Client"]["Enabled"] is True
    assert itself["config"]["Client"]["Servers"] == [pool.place.host(1)]
    assert itself["config"]["Server"]["Enabled"] is False


@pytest.mark.parametrize("by", ["command", "signal"])
def test_a_client_ends_gracefully(pool: Stage, by: str) -> None:
    client = pool.start(f"leaver-{by}", 17, "--client", "--servers", pool.place.host(1), "--leave-on-terminate")
    if by == "signal":
        client.process.send_signal(signal.SIGTERM)
    else:
        left = moot("leave", "--address", f"http://{client.host}:{HTTP_PORT}")
        assert left.stdout == f"{client.name} has left\n"
    assert client.process.wait(PATIENCE) == 0


def test_a_client_that_starts_first_finds_its_server_later(tmp_path: Path) -> None:
    with staged(tmp_path) as stage:
        client = stage.start("c1", 11, "--client", "--servers", stage.place.host(1))
        stage.wait(lambda: "no server responds" in client.log_text())
        assert json.loads(client.api.request("GET", "/v1/agent/servers")) == [f"{stage.place.host(1)}:4647"]
        with pytest.raises(ApiError, match=r"rpc error: failed to get conn: .*: connect: connection refused"):
            client.api.members()
        stage.start("s1", 1)
        assert client.api.members()["ServerName"] == "s1"


def test_commands_at_a_client_show_its_servers_view_or_name_the_agents_to_ask(pool: Stage) -> None:
    url = f"http://{pool.place.host(11)}:{HTTP_PORT}"
    members = json.loads(moot("members", "--json", "--address", url).stdout)
    assert {member["Name"] for member in members["members"]} == {"s1.global", "s2.global", "e1.eu"}
    assert "known_servers = " in moot("info", "--address", url).stdout
    for command in (["tags"], ["event", "deploy"], ["keys", "list"], ["join", "127.0.0.9"]):
        done = moot(*command, "--address", url)
        assert done.returncode == 1
        assert "Hint: this agent is a client, not a member of a pool; ask" in done.stderr


def test_new_certificates_of_rpc_are_used_on_both_sides_after_a_reload(tmp_path: Path) -> None:
    with staged(tmp_path) as stage:
        tls = renew_certificates(tmp_path)
        server = stage.start("s1", 1, settings={"tls": tls})
        client = stage.start("c1", 11, "--client", "--servers", server.host, settings={"tls": tls})
        plain = stage.start("c2", 12, "--client", "--servers", server.host)
        renew_certificates(tmp_path)
        for reloaded in ([], [server, client]):
            for agent in reloaded:
                agent.process.send_signal(signal.SIGHUP)
                stage.wait(partial(has_reloaded, agent))
            assert ask(client, "/v1/regions") == ["global"]
            with pytest.raises(ApiError, match="rpc error"):
                plain.api.request("GET", "/v1/regions")


def has_reloaded(agent: Agent) -> bool:
    return "configuration reloaded" in agent.log_text()


def renew_certificates(folder: Path) -> Mapping[str, object]:
    """Overwrite the files in `folder` with those of a new authority. Returns the block `tls`."""
    authority = Authority(folder)
    pair = authority.issue("member", names=["server.global.nomad"])
    return authority.block(pair, rpc=True, verify_server_hostname=True)

"""Client mode with real agent processes."""

import json
import signal
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from moot.http.client.api import ApiError
from tests.cli.commands import ask, moot
from tests.support.agents import Agent, Pool
from tests.support.certificates import Authority
from tests.support.processes import TIMEOUT, until

pytestmark = pytest.mark.live
SERVER, CLIENT = 0, 3  # indexes in the pool


@pytest.fixture(scope="module")
def pool() -> Iterator[Pool]:
    """s1 and s2 in global, e1 in eu, and the client c1 of s1."""
    with Pool() as pool:
        for name, number, region in (("s1", 1, "global"), ("s2", 2, "global"), ("e1", 3, "eu")):
            pool.start(name, number, "--region", region)
        pool.join()
        client = pool.start("c1", 11, "--client", "--servers", pool.net.host(1))
        servers = [f"{pool.net.host(number)}:4647" for number in (1, 2)]
        until(lambda: json.loads(client.api.request("GET", "/v1/agent/servers")) == servers, "both servers")
        yield pool


def get(agent: Agent, path: str, **query: str) -> object:
    """The JSON of a response, or the status and text of an error."""
    try:
        return json.loads(agent.api.request("GET", path, list(query.items())))
    except ApiError as error:
        return error.status, error.body


@pytest.mark.parametrize("index", [SERVER, CLIENT], ids=["server", "client"])
def test_requests_about_another_region_are_answered_by_its_servers(pool: Pool, index: int) -> None:
    agent, eu = pool.agents[index], f"{pool.net.host(3)}:4647"
    assert get(agent, "/v1/status/leader", region="eu") == eu
    assert get(agent, "/v1/status/peers", region="eu") == [eu]
    assert get(agent, "/v1/regions", region="eu") == ["eu", "global"]
    members = agent.api.request("GET", "/v1/agent/members", [("region", "eu")])
    assert {member["Name"] for member in json.loads(members)["Members"]} == {"s1.global", "s2.global", "e1.eu"}
    own = f"{pool.net.host(1)}:4647"
    assert get(agent, "/v1/status/leader", region="global") == get(agent, "/v1/status/leader") == own
    refusal = "No path to region" if index == SERVER else "rpc error: No path to region"
    for path in ("/v1/status/leader", "/v1/status/peers"):
        assert get(agent, path, region="mars") == (500, refusal)


def test_a_client_shows_the_view_of_its_server_and_its_own_statistics(pool: Pool) -> None:
    client = pool.agents[CLIENT]
    assert client.api.members()["ServerName"] in ("s1", "s2")
    itself = client.api.self_()
    assert (itself["member"]["Name"], itself["member"]["Status"], itself["member"]["Tags"]) == ("", "none", None)
    assert set(itself["stats"]) == {"client", "runtime"}
    assert itself["stats"]["client"]["known_servers"] == f"{pool.net.host(1)}:4647,{pool.net.host(2)}:4647"
    assert itself["config"]["Client"]["Enabled"] is True
    assert itself["config"]["Client"]["Servers"] == [pool.net.host(1)]
    assert itself["config"]["Server"]["Enabled"] is False


@pytest.mark.parametrize("by", ["command", "signal"])
def test_a_client_ends_gracefully(pool: Pool, by: str) -> None:
    client = pool.start(f"leaver-{by}", 17, "--client", "--servers", pool.net.host(1), "--leave-on-terminate")
    if by == "signal":
        client.process.send_signal(signal.SIGTERM)
    else:
        left = moot("leave", "--address", client.url)
        assert left.stdout == f"leaver-{by} has left\n"
    assert client.process.wait(TIMEOUT) == 0


def test_a_client_that_starts_first_finds_its_server_later() -> None:
    with Pool() as pool:
        client = pool.start("c1", 11, "--client", "--servers", pool.net.host(1))
        client.wait_for("no server responds")
        assert json.loads(client.api.request("GET", "/v1/agent/servers")) == [f"{pool.net.host(1)}:4647"]
        with pytest.raises(ApiError, match=r"rpc error: failed to get conn: .*: connect: connection refused"):
            client.api.members()
        pool.start("s1", 1)
        assert client.api.members()["ServerName"] == "s1"


@pytest.mark.slow
@pytest.mark.parametrize("token", ["", "s3cret-s3cret-s3cret"], ids=["open", "token"])
def test_an_agent_with_both_roles_uses_its_own_server_until_the_configured_ones_start(token: str) -> None:
    with Pool() as pool:
        roles = {"server": {"enabled": True}, "client": {"enabled": True, "servers": [pool.net.host(1)]}}
        agent = pool.start("both", 11, config=roles)
        until(lambda: get(agent, "/v1/agent/servers") == [agent.started["rpc"]], "its own server")
        assert json.loads(agent.api.request("GET", "/v1/agent/health"))["client"]["ok"]
        for number in (1, 2):
            pool.start(
                f"s{number}", number, "--join", pool.net.host(1), config={"moot": {"token": token} if token else {}}
            )
        servers = [f"{pool.net.host(number)}:4647" for number in (1, 2)]
        until(lambda: get(agent, "/v1/agent/servers") == servers, "the configured pool")


def test_commands_at_a_client_show_its_servers_view_or_name_the_agents_to_ask(pool: Pool) -> None:
    url = pool.agents[CLIENT].url
    members = json.loads(moot("members", "--json", "--address", url).stdout)
    assert {member["Name"] for member in members["members"]} == {"s1.global", "s2.global", "e1.eu"}
    assert "known_servers = " in moot("info", "--address", url).stdout
    for command in (["tags"], ["event", "deploy"], ["keys", "list"], ["join", "127.0.0.9"]):
        error = ask(pool.agents[CLIENT], *command, code=1)
        assert "Hint: this agent is a client, not a member of a pool; ask" in error


def test_new_certificates_of_rpc_are_used_on_both_sides_after_a_reload(tmp_path: Path) -> None:
    with Pool() as pool:
        tls = renew_certificates(tmp_path)
        server = pool.start("s1", 1, config={"tls": tls})
        client = pool.start("c1", 11, "--client", "--servers", pool.net.host(1), config={"tls": tls})
        plain = pool.start("c2", 12, "--client", "--servers", pool.net.host(1))
        renew_certificates(tmp_path)
        for reloaded in ([], [server, client]):
            for agent in reloaded:
                agent.reload({"tls": tls})
            assert get(client, "/v1/regions") == ["global"]
            with pytest.raises(ApiError, match="rpc error"):
                plain.api.request("GET", "/v1/regions")


def renew_certificates(folder: Path) -> Mapping[str, object]:
    """Overwrite the files in `folder` with those of a new authority. Returns the `tls` block."""
    authority = Authority(folder)
    pair = authority.issue("member", names=["server.global.nomad"])
    return authority.block(pair, rpc=True, verify_server_hostname=True)

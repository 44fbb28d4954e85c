"""No way of joining makes moot a member of a real Nomad pool, whichever side starts the join."""

import json
import uuid
from base64 import b64decode
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import trio

import moot as library
from moot.agent.serf_rpc.client import RpcClient, RpcError
from moot.gossip.errors import JoinRefused
from moot.gossip.serf.pools import PoolKind
from tests.cli.commands import ask, moot
from tests.peers.programs import Peer, Site, nomad
from tests.support.agents import KEY, OTHER_KEY, run_agent, run_cluster
from tests.support.processes import MOOT, TIMEOUT, until

pytestmark = [pytest.mark.slow, pytest.mark.live]
SAFE_COMMANDS = "`moot members`, `moot why` or `moot ui`"


@dataclass
class RealNomad:
    """A real server, and the gossip key of its pool, if it has one."""

    server: Peer
    key: str

    @property
    def gossip(self) -> str:
        return f"{self.server.host}:4648"

    @property
    def options(self) -> list[str]:
        """The options that give a moot agent everything that a real server would need to join."""
        return ["--node", "m", *(["--encrypt", self.key] if self.key else [])]

    def assert_unharmed(self) -> None:
        """The server is the only member and the only Raft peer, and accepts a write."""
        members = self.server.get("/v1/agent/members")["Members"]
        assert [(member["Name"], member["Status"]) for member in members] == [("s1.global", "alive")]
        peers = self.server.get("/v1/operator/raft/configuration")["Servers"]
        assert [(peer["Address"], peer["Voter"]) for peer in peers] == [(f"{self.server.host}:4647", True)]
        # Nomad refuses to create node pools if any member has an older version
        response = self.server.request("PUT", "/v1/node/pools", {"Name": uuid.uuid4().hex})
        assert response.status == 200, response.text


@pytest.fixture(scope="module", params=["", KEY], ids=["plain", "encrypted"])
def real(request: pytest.FixtureRequest) -> Iterator[RealNomad]:
    with Site() as site:
        (server,) = site.nomad_servers(1, key=request.param)
        until(lambda: server.request("PUT", "/v1/node/pools", {"Name": "first"}).status == 200, "a first write")
        yield RealNomad(server, request.param)


# ---- moot starts the join. Each way returns the error that the user sees.


def at_startup(real: RealNomad, *options: str) -> str:
    with run_agent(*real.options, *options, "--join", real.gossip, wait=False) as agent:
        assert agent.process.wait(TIMEOUT) == 1
        return agent.log_text()


def by_retries(real: RealNomad, *options: str) -> str:
    with run_agent(*real.options, *options, "--retry-join", real.gossip, "--retry-interval", "50ms") as agent:
        return str(agent.wait_for("not joined", 3)["reason"])


def by_command(real: RealNomad, *options: str) -> str:
    with run_agent(*real.options, *options) as agent:
        return ask(agent, "join", real.gossip, code=1)


def by_nomads_command(real: RealNomad, *options: str) -> str:
    with run_agent(*real.options, *options) as agent:
        done = nomad(agent.url, "server", "join", real.gossip)
        assert done.returncode == 1
        return done.stdout


def by_serfs_rpc(real: RealNomad, *options: str) -> str:
    with (
        run_agent(*real.options, *options, "--ipc-addr", f"{real.server.host}:7373"),
        RpcClient(f"{real.server.host}:7373") as client,
        pytest.raises(RpcError) as refused,
    ):
        client.call("join", Existing=[real.gossip], Replay=False)
    return str(refused.value)


@pytest.mark.parametrize("pool", ["nomad", "serf"])
@pytest.mark.parametrize("way", [at_startup, by_retries, by_command, by_nomads_command, by_serfs_rpc])
def test_an_agent_refuses_to_join(real: RealNomad, way: Callable[..., str], pool: str) -> None:
    error = " ".join(way(real, "--pool", pool).split())  # `nomad` wraps long lines
    assert "s1.global is a real Nomad server" in error
    assert f"{SAFE_COMMANDS} with --address http://{real.server.host}:4646" in error
    real.assert_unharmed()


@pytest.mark.parametrize("options", [["--label", ""], ["--label", "blue"], ["--region", "other"], ["--dev"]], ids=str)
def test_no_option_allows_the_join(real: RealNomad, options: list[str]) -> None:
    assert "is a real Nomad server" in at_startup(real, *options)
    real.assert_unharmed()


def test_without_the_key_the_peer_may_be_real_nomad(real: RealNomad) -> None:
    assert "may be real Nomad" in at_startup(real, "--encrypt", OTHER_KEY)
    real.assert_unharmed()


@pytest.mark.parametrize("pool", ["nomad", "serf"])
def test_a_snapshot_does_not_lead_into_the_pool(real: RealNomad, pool: str, tmp_path: Path) -> None:
    snapshot = tmp_path / "snapshot"
    snapshot.write_text(f"alive: s1.global {real.gossip}\n")
    with run_agent(*real.options, "--pool", pool, "--snapshot", str(snapshot)) as agent:
        assert "is a real Nomad server" in agent.wait_for("refused to merge with a pool")["reason"]
        real.assert_unharmed()


@pytest.mark.usefixtures("own_state_folder")
def test_a_local_cluster_refuses_to_join(real: RealNomad) -> None:
    with run_cluster(size=3, keys=[real.key] if real.key else []):
        assert "is a real Nomad server" in moot("join", real.gossip).stderr
        assert "is a real Nomad server" in moot("join", real.gossip, "--address", "2").stderr
        real.assert_unharmed()


@pytest.mark.parametrize("pool", ["nomad", "serf"])
def test_a_program_refuses_to_join(real: RealNomad, pool: PoolKind) -> None:
    async def main() -> None:
        async with library.member(
            "api-1", join=[real.gossip], keys=[b64decode(real.key)] if real.key else [], pool=pool
        ):
            pytest.fail("the block has started")

    with pytest.raises(JoinRefused, match="is a real Nomad server"):
        trio.run(main)
    real.assert_unharmed()


# ---- Nomad starts the join


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ({}, "this is a moot agent"),
        ({"label_verify_incoming": False}, "this is a moot agent"),
        ({"label_verify_incoming": False, "encrypt_verify_incoming": False}, "this is a moot agent"),
        ({"pool": "serf"}, "is a real Nomad server"),
    ],
    ids=json.dumps,
)
def test_nomad_cannot_join_an_agent(real: RealNomad, settings: dict[str, object], error: str) -> None:
    with run_agent(*real.options, config={"moot": settings}) as agent:
        done = nomad(real.server.url, "server", "join", agent.started["gossip"])
        assert done.returncode == 1
        assert error in " ".join(done.stdout.split())
        until(lambda: "real Nomad" in agent.log_text(), "a warning in the agent's log")
        assert list(agent.statuses()) == [agent.started["name"]]
        real.assert_unharmed()


def test_moot_agents_do_not_count_towards_bootstrap_expect() -> None:
    with Site() as site:
        first = site.nomad_server(1, 3)
        impostors = [site.nomad_server(number, 3, program=MOOT) for number in (2, 3)]  # from Nomad's own files
        until(lambda: all("is a real Nomad server" in agent.log_text() for agent in impostors), "moot's attempts")
        until(lambda: "this is a moot agent" in first.log_text(), "Nomad's attempt")
        assert first.get("/v1/status/peers?stale") == []
        for agent in impostors:
            agent.kill()
            assert [path.name for path in (site.folder / agent.name / "data").iterdir()] == ["moot"]
        for number in (2, 3):
            site.nomad_server(number, 3)
        until(lambda: len(first.get("/v1/status/peers") or ()) == 3, "a leader")

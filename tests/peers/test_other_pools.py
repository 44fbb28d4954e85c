"""moot beside real Consul, whose LAN pool it may join, and real Alertmanager, whose pool it may not."""

import pytest
import trio

import moot
from tests.cli.commands import ask
from tests.peers.programs import Peer, Site
from tests.support.agents import KEY, run_agent
from tests.support.processes import until

pytestmark = [pytest.mark.live, pytest.mark.slow]


def test_an_agent_joins_only_consuls_lan_pool_and_leaves_crashes_to_probes() -> None:
    with Site() as site:
        server, client = site.consul_agents(2, servers=1, encrypt=KEY)
        lan, wan = f"{server.host}:8301", f"{server.host}:8302"
        with run_agent("--node", "m", "--encrypt", KEY) as in_nomad_pool:
            assert "use --pool serf" in ask(in_nomad_pool, "join", lan, code=1)
        with run_agent("--node", "m", "--encrypt", KEY, "--pool", "serf", "--bind", site.net.host(9)) as agent:
            assert "Consul's WAN pool" in ask(agent, "join", wan, code=1)
            ask(agent, "join", lan)
            agent.wait_for_status("c2", "alive")
            until(lambda: "m" in {member["Name"] for member in server.get("/v1/agent/members")}, "Consul's list")
            assert server.get("/v1/status/peers") == [f"{server.host}:8300"]

            client.kill()
            agent.wait_for_status("c2", "failed")
            with run_agent("--node", "c1", "--encrypt", KEY, "--pool", "serf", "--conflict", "warn") as namesake:
                assert "the name c1 belongs to a Consul agent" in ask(namesake, "join", lan, code=1)
            server.kill()  # now the agent has to find the crash by itself
            agent.wait_for_status("c1", "failed")
            counters = agent.api.agent().counters
            assert counters["unsent.ECONNREFUSED"] > 0
            assert (counters["refusals"], counters["crashes_proven"]) == (0, 0)


def peers_of(alertmanager: Peer) -> set[str]:
    return {peer["address"] for peer in alertmanager.get("/api/v2/status")["cluster"]["peers"]}


def test_alertmanagers_still_join_each_other_after_moot_has_tried() -> None:
    async def join_as_a_program(seed: str) -> None:
        async with moot.member("api-1", join=[seed], port=0):
            pytest.fail("the block has started")

    with Site() as site:
        first = site.alertmanager(1)
        seed = f"{first.host}:9094"
        with pytest.raises(moot.JoinRefused, match="memberlist without Serf"):
            trio.run(join_as_a_program, seed)
        with run_agent("--pool", "serf", "--retry-join", seed, "--retry-interval", "50ms") as agent:
            agent.wait_for("not joined", 5)
            second = site.alertmanager(2, agent.started["gossip"], seed)  # it tries to join moot, too
            agent.wait_for("refused to merge with a pool")
            third = site.alertmanager(3, seed)
            expected = {f"{peer.host}:9094" for peer in (first, second, third)}
            until(lambda: all(peers_of(peer) == expected for peer in (first, second, third)), "one cluster")
            assert agent.api.agent().counters["packets_out"] == 0

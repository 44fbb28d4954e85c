"""The pools that the clients ask."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.agents import KEY, Agent, Pool, run_agent
from tests.support.certificates import Authority, Pair


@dataclass
class Federation:
    """Two servers of the region global, one of europe, and a client of the first one."""

    g1: Agent
    g2: Agent
    e1: Agent
    c1: Agent


@pytest.fixture(scope="package")
def federation() -> Iterator[Federation]:
    """Shared by all tests of this folder, which leave the pool as it is."""
    config = {"telemetry": {"prometheus_metrics": True}, "server": {"encrypt": KEY}}
    with Pool() as pool:
        g1, g2 = pool.start("g1", 1, config=config), pool.start("g2", 2, config=config)
        e1 = pool.start("e1", 3, "--region", "europe", "--dc", "fra", config=config)
        pool.join()
        c1 = pool.start("c1", 4, "--client", "--servers", g1.started["rpc"])
        yield Federation(g1, g2, e1, c1)


@dataclass
class SecuredAgent:
    """An agent `s` that requires a client certificate and an access token."""

    url: str
    ca_file: str
    pair: Pair
    token: str = "c69af909-9ad4-4dc1-a098-90e50bf82496"

    def environment(self) -> dict[str, str]:
        """Nomad's variables with which clients find and use the agent."""
        files = {"NOMAD_CLIENT_CERT": self.pair.cert_file, "NOMAD_CLIENT_KEY": self.pair.key_file}
        return {"NOMAD_ADDR": self.url, "NOMAD_TOKEN": self.token, "NOMAD_CACERT": self.ca_file, **files}


@pytest.fixture
def secured(tmp_path: Path) -> Iterator[SecuredAgent]:
    authority = Authority(tmp_path)
    pair = authority.issue("agent", ips=["127.0.0.1"], names=["server.global.nomad"])
    tls = authority.block(pair, http=True, verify_https_client=True)
    with run_agent("--node", "s", config={"tls": tls, "moot": {"token": SecuredAgent.token}}) as agent:
        yield SecuredAgent(f"https://{agent.started['http']}", authority.ca_file, pair)

"""The pools that the clients ask."""

import base64
import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.cli.commands import RunningAgent, agrees, launched, until
from tests.support.certificates import Authority, Pair

KEY = base64.b64encode(bytes(range(32))).decode()


@dataclass
class Federation:
    """Two servers of the region global, one of europe, and a client of the first one."""

    g1: RunningAgent
    g2: RunningAgent
    e1: RunningAgent
    c1: RunningAgent


@pytest.fixture(scope="package")
def federation(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Federation]:
    """Shared by all tests of this folder, which leave the pool as it is."""
    file = tmp_path_factory.mktemp("federation") / "agent.json"
    file.write_text(json.dumps({"telemetry": {"prometheus_metrics": True}, "server": {"encrypt": KEY}}))
    common = ["--profile", "local", "--config", str(file)]
    with contextlib.ExitStack() as stack:
        g1 = stack.enter_context(launched("--node", "g1", *common))
        seed = ["--join", g1.started["gossip"]]
        g2 = stack.enter_context(launched("--node", "g2", *common, *seed))
        e1 = stack.enter_context(launched("--node", "e1", "--region", "europe", "--dc", "fra", *common, *seed))
        until(lambda: all(agrees(agent, "alive", 3) for agent in (g1, g2, e1)), "a pool of three")
        c1 = stack.enter_context(launched("--node", "c1", "--client", "--servers", g1.started["rpc"]))
        yield Federation(g1, g2, e1, c1)


@pytest.fixture
def pair() -> Iterator[tuple[RunningAgent, RunningAgent]]:
    """Two servers, `a` and `b`, that are not joined."""
    with launched("--node", "a", "--profile", "local") as a, launched("--node", "b", "--profile", "local") as b:
        yield a, b


@dataclass
class Guarded:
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
def guarded(tmp_path: Path) -> Iterator[Guarded]:
    authority = Authority(tmp_path)
    pair = authority.issue("agent", ips=["127.0.0.1"], names=["server.global.nomad"])
    tls = authority.block(pair, http=True, verify_https_client=True)
    file = tmp_path / "agent.json"
    file.write_text(json.dumps({"tls": tls, "moot": {"token": Guarded.token}}))
    with launched("--node", "s", "--config", str(file)) as agent:
        yield Guarded(f"https://{agent.started['http']}", authority.ca_file, pair)

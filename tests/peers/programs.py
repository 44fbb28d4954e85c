"""Real Nomad, Consul and Alertmanager processes, each on its own loopback address."""

import http.client
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.conftest import require_tool
from tests.http.servers import HttpResponse
from tests.support.processes import TIMEOUT, Child, Net, ps, start, until

NOBODY = 65534
NO_UPDATE_CHECK = {"CHECKPOINT_DISABLE": "1"}
CONSUL_START_CRASH = "monitorACLMode"
"""Marks the stack trace of a race in Consul 1.7.3, which now and then crashes a client with ACLs as it starts."""


def nomad_binary() -> str:
    return require_tool("nomad", "conda-forge's package nomad")


def consul_binary() -> str:
    return require_tool("consul", "conda-forge's package consul")


@dataclass
class Peer:
    """A running program with an HTTP API. `headers` are sent with every request."""

    name: str
    host: str
    port: int
    process: Child
    log: Path
    headers: Mapping[str, str] = field(default_factory=dict)

    @property
    def url(self) -> str:
        return f"http://{self.host}:{self.port}"

    def request(
        self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None
    ) -> HttpResponse:
        """Send a request with a JSON body. Raises OSError."""
        content = None if body is None else json.dumps(body)
        with closing(http.client.HTTPConnection(self.host, self.port, timeout=TIMEOUT)) as connection:
            connection.request(method, path, content, {**self.headers, **(headers or {})})
            with connection.getresponse() as response:
                received = {name.lower(): value for name, value in response.getheaders()}
                return HttpResponse(response.status, received, response.read())

    def get(self, path: str) -> Any:  # noqa: ANN401 - JSON of any shape
        """The JSON of a successful response, or None."""
        with suppress(OSError):
            if (response := self.request("GET", path)).status == 200:
                return response.json()
        return None

    def log_text(self) -> str:
        return self.log.read_text(errors="replace")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(TIMEOUT)

    def pause(self) -> None:
        """On a busy machine, a program's threads can go on answering for a moment after the signal."""
        self.process.send_signal(signal.SIGSTOP)
        until(lambda: ps(self.process.pid, "stat").startswith("T"), f"the pause of {self.name}")


class Site(ExitStack):
    """Programs on one loopback network. They end with the `with` block."""

    def __init__(self) -> None:
        super().__init__()
        self.net = Net()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="moot-test-")))

    def _start(self, name: str, number: int, port: int, command: Sequence[str]) -> Peer:
        log = self.folder / f"{name}.log"
        peer = Peer(name, self.net.host(number), port, start(command, log), log)
        self.callback(lambda: sys.stderr.write(f"--- {name} ---\n{peer.log_text()[-2000:]}"))  # shown on failure
        self.callback(peer.kill)
        return peer

    # Nomad

    def nomad_config(self, name: str, number: int, **blocks: object) -> Path:
        """Write a configuration file that both Nomad and moot can read."""
        host, path = self.net.host(number), self.folder / f"{name}.json"
        common = {
            "name": name,
            "data_dir": str(self.folder / name / "data"),
            "bind_addr": host,
            "advertise": {"http": host, "rpc": host, "serf": host},
            "log_level": "debug",
            "disable_update_check": True,
            "consul": {"auto_advertise": False, "server_auto_join": False, "client_auto_join": False},
        }
        path.write_text(json.dumps(common | blocks))
        return path

    def nomad_server(
        self, number: int, size: int = 1, *, program: Sequence[str] = (), key: str = "", **blocks: object
    ) -> Peer:
        """Start one of the servers 1 to `size`, which join each other. `program` can be MOOT."""
        others = [self.net.host(other) for other in range(1, size + 1) if other != number]
        server: dict[str, object] = {"enabled": True, "bootstrap_expect": size, "encrypt": key}
        if others:
            server["server_join"] = {"retry_join": others, "retry_interval": "1s"}
        config = self.nomad_config(f"s{number}", number, server=server, **blocks)
        return self._start(f"s{number}", number, 4646, [*(program or [nomad_binary()]), "agent", f"-config={config}"])

    def nomad_servers(self, size: int, *, program: Sequence[str] = (), key: str = "", **blocks: object) -> list[Peer]:
        """Start servers, and wait until they have a leader and all are its peers."""
        servers = [self.nomad_server(n, size, program=program, key=key, **blocks) for n in range(1, size + 1)]
        until(lambda: all(len(server.get("/v1/status/peers") or ()) == size for server in servers), "a leader")
        return servers

    def nomad_client(self, number: int, servers: Sequence[Peer], *, program: Sequence[str] = ()) -> Peer:
        """Start a client, and wait until it knows all the servers."""
        client = {
            "enabled": True,
            "servers": [server.host for server in servers],
            "network_interface": "lo",
            "cpu_total_compute": 1000,
            "options": {
                "fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean,consul,vault",
                "driver.allowlist": "raw_exec",
            },
        }
        name = f"c{number}"
        config = self.nomad_config(name, number, client=client)
        command = [*(program or self._unprivileged_nomad(name)), "agent", f"-config={config}"]
        peer = self._start(name, number, 4646, command)
        until(lambda: len(peer.get("/v1/agent/servers") or ()) == len(servers), "the client's servers")
        until(lambda: bool(peer.get("/v1/status/leader")), "a response through the client")
        return peer

    def _unprivileged_nomad(self, name: str) -> list[str]:
        """The command for a Nomad client. As root, it would change the machine's cgroups."""
        if os.geteuid() != 0:
            return [nomad_binary()]
        home = self.folder / name
        home.mkdir()
        os.chown(home, NOBODY, NOBODY)
        self.folder.chmod(0o755)
        binary = shutil.copy(nomad_binary(), home)  # the original may be in a folder that only root can read
        return ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", str(binary)]

    # Consul and Alertmanager

    def consul_agent(self, number: int, servers: int, **settings: object) -> Peer:
        """Start a Consul agent. The numbers 1 to `servers` are servers, and higher ones are clients."""
        name, host = f"c{number}", self.net.host(number)
        role = {"server": True, "bootstrap_expect": servers} if number <= servers else {}
        config = {
            "node_name": name,
            "data_dir": str(self.folder / name),
            "bind_addr": host,
            "client_addr": host,
            "retry_join": [self.net.host(1)],
            "retry_interval": "1s",
            "log_level": "debug",
            "disable_update_check": True,
        }
        path = self.folder / f"{name}.json"
        path.write_text(json.dumps(config | role | settings))
        return self._start(name, number, 8500, [consul_binary(), "agent", f"-config-file={path}"])

    def consul_agents(self, size: int, servers: int, **settings: object) -> list[Peer]:
        """Start Consul agents, and wait until all know the leader."""
        agents = [self.consul_agent(number, servers, **settings) for number in range(1, size + 1)]

        def all_know_leader() -> bool:
            for index, agent in enumerate(agents):
                if agent.process.poll() is not None and CONSUL_START_CRASH in agent.log_text():
                    agents[index] = self.consul_agent(index + 1, servers, **settings)
            return all(agent.get("/v1/status/leader") for agent in agents)

        until(all_know_leader, "a leader")
        return agents

    def alertmanager(self, number: int, *peers: str) -> Peer:
        """Start an Alertmanager that joins these `ip:port` addresses, and wait until it is ready."""
        name, host = f"a{number}", self.net.host(number)
        config = self.folder / "alertmanager.yml"
        config.write_text("route: {receiver: none}\nreceivers: [{name: none}]\n")
        command = [
            require_tool("prometheus-alertmanager", "Debian's package prometheus-alertmanager"),
            f"--config.file={config}",
            f"--storage.path={self.folder / name}",
            f"--web.listen-address={host}:9093",
            f"--cluster.listen-address={host}:9094",
            *(f"--cluster.peer={peer}" for peer in peers),
        ]
        peer = self._start(name, number, 9093, command)
        until(lambda: bool(peer.get("/api/v2/status")), "Alertmanager's API")
        return peer


def nomad(agent_url: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run the real `nomad` command against an agent. Its errors are part of `stdout`."""
    return subprocess.run(
        [nomad_binary(), *arguments],
        env=NO_UPDATE_CHECK | {"NOMAD_ADDR": agent_url},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT,
        check=False,
    )

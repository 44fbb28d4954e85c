"""Nomad uses Docker only if the user opts in, and Consul only on its own host. A stand-in plays Docker."""

import json
import re
import socketserver
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from urllib.request import urlopen

import pytest

from moot.testing import BlockingCluster
from tests.cli.commands import moot
from tests.conftest import require_tool
from tests.support.machine import without_root
from tests.support.processes import MOOT, TIMEOUT, until

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("user_namespaces", "own_state_folder")]
ROOT = Path(__file__).parents[3]
WITH_CONSUL = ROOT / "examples/nomad/nomad-with-consul"
OWN_BLOCK = """
plugin "docker" {
  config {
    endpoint = "ENDPOINT"
    gc { dangling_containers { enabled = true, period = "1s" } }
  }
}
"""


@pytest.fixture(autouse=True)
def _needs_nomad() -> None:
    require_tool("nomad", "conda-forge's package nomad")


class Docker(socketserver.ThreadingUnixStreamServer):
    """Answers enough for Nomad's driver to be healthy, and keeps the paths of all requests."""

    def __init__(self, path: str) -> None:
        super().__init__(path, DockerHandler)
        self.path = path
        self.requests: list[str] = []


class DockerHandler(BaseHTTPRequestHandler):
    server: Docker

    def do_GET(self) -> None:
        self.server.requests.append(self.path)
        is_list = self.path.partition("?")[0].endswith(("/networks", "/containers/json"))
        self.send_response_only(200)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(b"[]" if is_list else b'{"Version": "27.0.0", "OSType": "linux"}')

    def do_HEAD(self) -> None:
        self.do_GET()


@pytest.fixture
def docker() -> Iterator[Docker]:
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, Docker(f"{folder}/docker.sock") as server:
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def has_healthy_docker(server_url: str) -> bool:
    with urlopen(f"{server_url}/v1/nodes", timeout=TIMEOUT) as response:
        (client,) = json.load(response)
    return bool(client["Drivers"]["docker"]["Healthy"])


def test_nomad_contacts_no_docker_and_starts_no_external_driver(
    docker: Docker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The loopback network hides no socket, so only the recipe protects the daemon."""
    endpoint = f"unix://{docker.path}"
    monkeypatch.setenv("DOCKER_HOST", endpoint)
    podman = tmp_path / "nomad-driver-podman"
    podman.write_text(f"#!/bin/sh\ntouch {tmp_path}/started")
    podman.chmod(0o755)
    block = {"config": {"endpoint": endpoint}}
    files = {
        "block.hcl": OWN_BLOCK.replace("ENDPOINT", endpoint),
        "block.json": json.dumps({"plugin": {"docker": block}}),
        "list.json": json.dumps({"plugin": [{"docker": [block]}, {"raw_exec": [{"config": [{"enabled": True}]}]}]}),
        "two.json": json.dumps({"plugin": {"docker": block, "raw_exec": {"config": {"enabled": True}}}}),
        "options.hcl": f'client {{ options {{ "docker.endpoint" = "{endpoint}" }} }}',
        "podman.hcl": f'plugin_dir = "{tmp_path}"\nplugin "{podman.name}" {{ config {{ recover_stopped = true }} }}',
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    options = ["--program=nomad", "--clients=1", "--network=loopback", f"--config={tmp_path}", "--timeout=120"]
    subprocess.run([*without_root(), *MOOT, "cluster", "run", "1", *options, "--", "true"], check=True)
    assert docker.requests == []
    assert not (tmp_path / "started").exists()


def test_the_guide_turns_docker_on_and_leaves_its_cleanup_off(docker: Docker, tmp_path: Path) -> None:
    (command,) = re.findall(
        r"^moot cluster recipe nomad .*", (ROOT / "docs/guides/nomad-consul.md").read_text(), re.MULTILINE
    )
    subprocess.run(command, shell=True, cwd=tmp_path, check=True)
    recipe, config = tmp_path / "nomad-docker.toml", tmp_path / "client.hcl"
    recipe.write_text(recipe.read_text().replace("/var/run/docker.sock", docker.path))
    config.write_text(OWN_BLOCK.replace("ENDPOINT", f"unix://{docker.path}") + 'log_level = "debug"')
    with pytest.warns(UserWarning, match=r"overrides these settings: plugin\.docker"):
        cluster = BlockingCluster(1, program=recipe, config=config, clients=1, timeout=120)
    with cluster:
        until(lambda: has_healthy_docker(cluster.agent(1).url), "a healthy driver")
        assert "skipping dangling containers handling; is disabled" in cluster.log(2)


def programs_in(folder: Path) -> set[str]:
    """The names of the processes whose working directory is in this folder, even if that has been removed."""
    names = set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if str((process / "cwd").readlink()).startswith(str(folder)):
                names.add((process / "comm").read_text().strip())
    return names


def test_a_service_appears_in_consul_and_both_programs_end_together() -> None:
    require_tool("consul", "conda-forge's package consul")
    with BlockingCluster(2, program="nomad", binary=WITH_CONSUL, clients=1, timeout=120) as cluster:
        job = WITH_CONSUL.with_name("service.hcl")
        subprocess.run(["nomad", "job", "run", "-detach", f"-address={cluster.agent(1).url}", job], check=True)
        services = [*MOOT, "cluster", "exec", f"--name={cluster.cluster.name}", "2", "consul", "catalog", "services"]
        cluster.until(lambda _: b"web" in subprocess.run(services, capture_output=True).stdout.split(), within=120)
        agents = cluster.cluster.folder / "agents"
        assert programs_in(agents / "moot-client-1") >= {"nomad", "consul"}
        cluster.do("kill 3")
        until(lambda: not programs_in(agents / "moot-client-1"), "the end of the client's processes")
        until(lambda: not programs_in(agents / "3"), "the end of its tasks")
        assert programs_in(agents) >= {"nomad", "consul"}
    until(lambda: not programs_in(agents), "the end of all processes")


def test_consul_does_not_start_outside_a_host() -> None:
    done = moot("cluster", "run", "1", "--program=nomad", f"--binary={WITH_CONSUL}", "--network=loopback", "true")
    assert done.returncode == 1
    assert "runs only on a host of the lab" in done.stderr

"""Keys and tokens appear in no response, error or log line of an agent."""

import base64
import contextlib
import http.client
import json
import signal
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from moot.http.routes import build_app
from tests.api.fakes import ScriptedAgent, identity
from tests.cli.commands import PATIENCE, RunningAgent, launched, moot

GOSSIP_KEY, OTHER_KEY = (
    base64.b64encode(text).decode()
    for text in (b"canary-of-the-gossip-key-32bytes", b"canary-of-some-other-key-32bytes")
)
BROKEN_KEY = "canary-that-is-no-base64"
IPC_KEY = "canary-of-the-client-rpc"
TOKEN, WRONG_TOKEN = "canary-of-a-token", "canary-of-a-wrong-token"
SECRETS = [GOSSIP_KEY, OTHER_KEY, "canary", b"canary".hex()]
"""Texts that all forms of the secrets contain."""
STREAMS = ("/v1/agent/monitor", "/v1/moot/query", "/v1/moot/events")
BODIES = (
    *({"Key": key} for key in (GOSSIP_KEY, OTHER_KEY, BROKEN_KEY, BROKEN_KEY * 3)),
    *({"key": key, "force": "no boolean"} for key in (OTHER_KEY, BROKEN_KEY)),
    *({"Key": [OTHER_KEY]}, {"Key": {OTHER_KEY: BROKEN_KEY}}, [BROKEN_KEY], BROKEN_KEY),
)


def configuration(folder: Path, key: str = GOSSIP_KEY, **more: object) -> Path:
    path = folder / "agent.json"
    moot = {"ipc_addr": "127.0.0.1:0", "ipc_auth": IPC_KEY, "token": TOKEN}
    path.write_text(json.dumps({"server": {"encrypt": key}, "moot": moot, **more}))
    return path


def found(text: str) -> list[str]:
    """The secrets in a text."""
    return [secret for secret in SECRETS if secret.lower() in text.lower()]


class Client:
    """Sends requests to an agent, and keeps the responses."""

    def __init__(self, agent: RunningAgent) -> None:
        self._address = str(agent.started["http"]).rpartition(":")
        self.responses: dict[str, str] = {}
        self.error_count = 0

    def _connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(self._address[0], int(self._address[2]), timeout=PATIENCE)

    def ask(self, method: str, path: str, body: bytes = b"", headers: Mapping[str, str] | None = None) -> None:
        with contextlib.closing(self._connect()) as connection:
            connection.request(method, path, body, headers or {"X-Nomad-Token": TOKEN})
            response = connection.getresponse()
            text = "" if path.startswith(STREAMS) and response.status == 200 else response.read().decode()
        self.error_count += response.status >= 400
        self.responses[f"{method} {path} {len(self.responses)}"] = f"{response.headers}\n{text}"

    @contextlib.contextmanager
    def following(self) -> Iterator[None]:
        """Read the log over HTTP while the block runs."""
        with contextlib.closing(self._connect()) as connection:
            path = "/v1/agent/monitor?plain=true&log_level=trace"
            connection.request("GET", path, headers={"X-Nomad-Token": TOKEN})
            sock, response = connection.sock, connection.getresponse()
            assert response.status == 200
            yield
            sock.settimeout(0.5)
            log = b""
            with contextlib.suppress(TimeoutError):
                while data := response.read1(65_536):
                    log += data
            assert log
            self.responses["monitor"] = log.decode(errors="replace")


def test_no_response_error_or_log_line_contains_a_secret(tmp_path: Path) -> None:
    path = configuration(tmp_path)
    with launched("--config", str(path), "--log-level", "trace", "--data-dir", str(tmp_path)) as agent:
        client = Client(agent)
        with client.following():
            for route in build_app(ScriptedAgent(identity("s1"))).routes:
                if route != "/v1/moot/leave":
                    client.ask("GET", route)
                    client.ask("GET", route, headers={"X-Nomad-Token": WRONG_TOKEN})
                    client.ask("GET", route, headers={"Authorization": f"Bearer {WRONG_TOKEN}"})
                    client.ask("PUT", route, headers={"X-Nomad-Token": ""})
            client.ask("GET", "/v1/moot/keys?show=false")
            broken = f'{{"Key": "{OTHER_KEY}', f'{{"Key": "{OTHER_KEY}"}} {BROKEN_KEY}'
            for operation in ("install", "use", "remove"):
                for body in (*map(json.dumps, BODIES), *broken):
                    client.ask("PUT", f"/v1/moot/keys/{operation}", body.encode())
            for wrong in ({"key": BROKEN_KEY}, {"moot": {"token": [TOKEN]}}, {"moot": {"ipc_auth": [IPC_KEY]}}):
                configuration(tmp_path, **wrong)
                reloads = len(agent.lines("Reloading configuration..."))
                agent.process.send_signal(signal.SIGHUP)
                agent.wait_for("Reloading configuration...", reloads + 1)
                agent.wait_for("configuration not reloaded, keeping the old one", reloads + 1)
        log = agent.text()
        assert client.error_count > 50
        assert {where: found(text) for where, text in client.responses.items() if found(text)} == {}
        assert [line for line in log.splitlines() if found(line)] == []
        # the only response with a key
        client.responses.clear()
        client.ask("GET", "/v1/moot/keys?show")
        assert [found(text) for text in client.responses.values()] == [[GOSSIP_KEY]]


@pytest.mark.parametrize(
    "broken",
    [
        {"server": {"encrypt": BROKEN_KEY}},
        {"server": {"encrypt": [OTHER_KEY]}},
        {"server": {"encrypt": OTHER_KEY[:-4]}},
        {"server": OTHER_KEY},
        {"moot": {"ipc_auth": {"secret": IPC_KEY}}},
        {"moot": {"token": [TOKEN]}},
        {"moot": {"token": f"{TOKEN} {TOKEN}"}},
    ],
)
def test_configuration_errors_contain_no_secret(tmp_path: Path, broken: dict[str, Any]) -> None:
    path = configuration(tmp_path, **broken)
    done = moot("config", "check", str(path))
    assert done.returncode != 0
    assert done.stderr.startswith("moot: ")
    assert found(done.stdout + done.stderr) == []

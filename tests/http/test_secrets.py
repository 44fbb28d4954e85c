"""Keys and tokens appear in no response, error or log line of an agent."""

import base64
import json
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from moot.http.routes import build_app
from tests.cli.commands import moot
from tests.http.fakes import FakeApiAgent, identity
from tests.support.agents import NOT_RELOADED, run_agent

GOSSIP_KEY, OTHER_KEY = (
    base64.b64encode(text).decode()
    for text in (b"canary-of-the-gossip-key-32bytes", b"canary-of-some-other-key-32bytes")
)
BROKEN_KEY = "canary-that-is-no-base64"
IPC_KEY = "canary-of-the-client-rpc"
TOKEN, WRONG_TOKEN = "canary-of-a-token", "canary-of-a-wrong-token"
SECRETS = [GOSSIP_KEY, OTHER_KEY, "canary", b"canary".hex()]
"""Texts that all forms of the secrets contain."""
CONFIG = {"server": {"encrypt": GOSSIP_KEY}, "moot": {"ipc_addr": "127.0.0.1:0", "ipc_auth": IPC_KEY, "token": TOKEN}}
AUTHORIZED = {"X-Nomad-Token": TOKEN}
BODIES = (
    *({"Key": key} for key in (GOSSIP_KEY, OTHER_KEY, BROKEN_KEY, BROKEN_KEY * 3)),
    *({"key": key, "force": "no boolean"} for key in (OTHER_KEY, BROKEN_KEY)),
    *({"Key": [OTHER_KEY]}, {"Key": {OTHER_KEY: BROKEN_KEY}}, [BROKEN_KEY], BROKEN_KEY),
)


def secrets_in(text: str) -> list[str]:
    return [secret for secret in SECRETS if secret.lower() in text.lower()]


def test_no_response_error_or_log_line_contains_a_secret(tmp_path: Path) -> None:
    with (
        run_agent("--log-level", "trace", "--data-dir", str(tmp_path), config=CONFIG) as agent,
        urlopen(Request(f"{agent.url}/v1/agent/monitor?plain=true&log_level=trace", headers=AUTHORIZED)) as monitor,
    ):
        responses = [agent.request("GET", "/v1/moot/keys?show=false", AUTHORIZED)]
        tokens = AUTHORIZED, {"X-Nomad-Token": WRONG_TOKEN}, {"Authorization": f"Bearer {WRONG_TOKEN}"}
        for route in sorted(build_app(FakeApiAgent(identity("s1"))).routes.keys() - {"/v1/moot/leave"}):
            responses += [agent.request("GET", route, headers) for headers in tokens]
            responses.append(agent.request("PUT", route, {"X-Nomad-Token": ""}))
        bodies = *map(json.dumps, BODIES), f'{{"Key": "{OTHER_KEY}', f'{{"Key": "{OTHER_KEY}"}} {BROKEN_KEY}'
        for operation in ("install", "use", "remove"):
            responses += [agent.request("PUT", f"/v1/moot/keys/{operation}", AUTHORIZED, body) for body in bodies]
        agent.reload(CONFIG | {"server": {"encrypt": BROKEN_KEY}}, NOT_RELOADED)
        agent.reload(CONFIG | {"moot": {"token": [TOKEN]}}, NOT_RELOADED)
        agent.reload(CONFIG | {"moot": {"ipc_auth": [IPC_KEY]}}, NOT_RELOADED)
        streamed = ""
        while streamed.count(NOT_RELOADED) < 3:
            streamed += next(monitor).decode(errors="replace")
        assert sum(response.status >= 400 for response in responses) > 50
        assert [response for response in responses if secrets_in(repr(response))] == []
        assert [line for line in (agent.log_text() + streamed).splitlines() if secrets_in(line)] == []
        assert secrets_in(agent.request("GET", "/v1/moot/keys?show", AUTHORIZED).text) == [
            GOSSIP_KEY
        ]  # only on request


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
    path = tmp_path / "agent.json"
    path.write_text(json.dumps(CONFIG | broken))
    done = moot("config", "validate", str(path))
    assert done.returncode != 0
    assert done.stderr.startswith("moot: ")
    assert secrets_in(done.stdout + done.stderr) == []

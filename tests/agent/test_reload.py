"""SIGHUP: which settings a running agent applies, and that a mistake changes nothing."""

import http.client
import json
import signal
import ssl
from functools import partial
from pathlib import Path

import pytest
import trio

from moot.agent.nomad_rpc.client import NomadRpcClient, NomadRpcError
from moot.http.client import ApiClient, ApiError
from tests.cli.commands import PATIENCE, RunningAgent, launched
from tests.support.certificates import Authority

pytestmark = pytest.mark.live
RELOADED, REFUSED = "configuration reloaded", "configuration not reloaded, keeping the old one"


def reload(agent: RunningAgent, file: Path, settings: object, result: str = RELOADED) -> str:
    """Let the agent read its file again with these settings; the reason if it must refuse them."""
    file.write_text(settings if isinstance(settings, str) else json.dumps(settings))
    before = len(agent.lines(result))
    agent.process.send_signal(signal.SIGHUP)
    return str(agent.wait_for(result, before + 1).get("reason"))


def answers(agent: RunningAgent) -> list[str]:
    """The responses of the agent's event handler to a query."""
    return [line["text"] for line in agent.client.query("q", b"", timeout=PATIENCE) if line["type"] == "response"]


def response(agent: RunningAgent, host: str) -> http.client.HTTPResponse:
    """The response to a request for this host name."""
    address, _, port = agent.started["http"].rpartition(":")
    connection = http.client.HTTPConnection(address, int(port), timeout=PATIENCE)
    connection.request("GET", "/v1/agent/self", headers={"Host": host, "Connection": "close"})
    with connection.getresponse() as found:
        found.read()
    return found


def test_a_reload_applies_what_needs_no_restart_and_names_the_rest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MOOT_DATACENTER", "variable")
    monkeypatch.setenv("MOOT_TAGS", "from=variable")
    file = tmp_path / "agent.json"
    moot = {"tags": {"rack": "7", "old": "x"}, "event_handlers": ["query:q=echo one"]}
    file.write_text(json.dumps({"region": "eu", "datacenter": "file", "moot": moot}))
    with launched("--node", "flag", "--config", str(file)) as agent:
        agent.client.call("PUT", "/v1/moot/tags", body={"set": {"mine": "1"}})
        assert answers(agent) == ["one\n"]
        assert response(agent, "other.example").status == 403
        moot = {
            "tags": {"rack": "8", "new": "y"},
            "event_handlers": ["query:other=echo no", "query:q=echo two"],
            "http_hosts": ["other.example"],
            "profile": "wan",
        }
        headers = {"http_api_response_headers": {"X-Fresh": "yes"}, "log_level": "info,http=debug"}
        ignored = {"region": "us", "server": {"retry_max": 3}, "name": "file", "datacenter": "other"}
        reload(agent, file, {"moot": moot, **headers, **ignored})
        changed = agent.wait_for("some changes need a restart of the agent")["settings"]
        assert changed == "region, server.retry_max"
        tags = agent.client.call("GET", "/v1/moot/tags")["tags"]
        expected = {"rack": "8", "new": "y", "from": "variable", "mine": "1", "dc": "variable", "region": "eu"}
        assert expected.items() <= tags.items()
        assert "old" not in tags
        assert answers(agent) == ["two\n"]
        found = response(agent, "other.example")
        assert (found.status, found.headers["X-Fresh"]) == (200, "yes")
        assert agent.wait_for("request complete")["@level"] == "debug"


def test_a_mistake_in_the_new_configuration_keeps_the_old_one(tmp_path: Path) -> None:
    file = tmp_path / "agent.json"
    file.write_text(json.dumps({"moot": {"event_handlers": ["query=echo one"], "tags": {"rack": "7"}}}))
    with launched("--config", str(tmp_path)) as agent:
        for settings, reason in (
            ("{", f"{file}: Expecting property name"),
            ("[" * 100_000, f"{file}: "),
            ({"moot": {"event_handlers": ["quest=x"]}}, "'quest' is not an event filter"),
            ({"moot": {"tags": {"role": "db"}}}, "agents in nomad pools set the tag role themselves"),
            ({"moot": {"tags": {"big": "x" * 600}}}, "exceeds limit of 512 bytes"),
            ({"tls": {"http": True}}, "tls.http needs tls.cert_file"),
        ):
            assert reason in reload(agent, file, settings, REFUSED)
        assert answers(agent) == ["one\n"]
        assert agent.client.call("GET", "/v1/moot/tags")["tags"]["rack"] == "7"
        assert "Traceback" not in agent.text()


def test_a_reload_renews_certificates_and_allows_rpc_without_tls(tmp_path: Path) -> None:
    old, new = Authority(tmp_path), Authority(tmp_path, "new")
    pair = old.issue("one", ips=["127.0.0.1"], names=["server.global.nomad"])
    rpc = old.block(pair, rpc=True)
    file = tmp_path / "agent.json"
    file.write_text(json.dumps({"tls": {"http": True, **rpc}}))
    plain, secure = NomadRpcClient("global", is_server=False), NomadRpcClient("global", is_server=False)
    secure.tls = old.contexts(pair).rpc_client
    with launched("--config", str(file)) as agent:

        def ping(client: NomadRpcClient) -> None:
            trio.run(partial(client.call, agent.started["rpc"], "Status.Ping", dict, within=PATIENCE))

        def read(authority: Authority) -> None:
            tls = ssl.create_default_context(cafile=authority.ca_file)
            ApiClient(f"https://{agent.started['http']}", timeout=PATIENCE, tls=tls).self_()

        read(old)
        ping(secure)
        with pytest.raises(NomadRpcError):
            ping(plain)
        new.issue("one", ips=["127.0.0.1"], names=["server.global.nomad"])
        reload(agent, file, {"tls": {"http": True, **rpc, "rpc_upgrade_mode": True}})
        read(new)
        with pytest.raises(ApiError, match="not trusted"):
            read(old)
        ping(plain)

"""SIGHUP: which settings a running agent applies, and that a mistake changes nothing."""

import signal
import socket
import ssl
import subprocess
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import pytest
import trio

from moot.agent.config.loading import load
from moot.agent.config.protections import check_reload
from moot.agent.nomad_rpc.client import NomadRpcClient, NomadRpcError
from moot.agent.nomad_rpc.protocol import EMPTY, Header, Mode, encode_request
from moot.common.errors import ConfigError
from moot.http.client.api import ApiClient, ApiError
from moot.http.schema import QueryResponse
from tests.support.agents import FREE_PORTS, NOT_RELOADED, RELOADED, Agent, run_agent
from tests.support.certificates import Authority
from tests.support.processes import MOOT, TIMEOUT, until

pytestmark = pytest.mark.live


def answers(agent: Agent) -> list[str | None]:
    """The responses of the agent's event handler to a query."""
    return [line.text for line in agent.api.query("q", b"", timeout=TIMEOUT) if isinstance(line, QueryResponse)]


def test_a_reload_during_the_start_waits_for_the_agent(tmp_path: Path) -> None:
    log = tmp_path / "log"
    with log.open("w") as output, subprocess.Popen([*MOOT, "agent", *FREE_PORTS], stdout=output) as agent:
        try:
            until(lambda: "msgspec" in Path(f"/proc/{agent.pid}/maps").read_text(), "the first of moot's imports")
            agent.send_signal(signal.SIGHUP)
            until(lambda: RELOADED in log.read_text() or agent.poll() is not None, "the reload")
            assert agent.poll() is None
        finally:
            agent.kill()


def test_a_reload_applies_what_needs_no_restart_and_names_the_rest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MOOT_DATACENTER", "variable")
    monkeypatch.setenv("MOOT_TAGS", "from=variable")
    moot = {"tags": {"rack": "7", "old": "x"}, "event_handlers": ["query:q=echo one"]}
    config = {"region": "eu", "datacenter": "file", "moot": moot}
    with run_agent("--node", "flag", config=config) as agent:
        agent.api.change_tags({"mine": "1"})
        assert answers(agent) == ["one\n"]
        assert agent.request("GET", "/v1/agent/self", {"Host": "other.example"}).status == 403
        moot = {
            "tags": {"rack": "8", "new": "y"},
            "event_handlers": ["query:other=echo no", "query:q=echo two"],
            "http_hosts": ["other.example"],
            "profile": "wan",
        }
        headers = {"http_api_response_headers": {"X-Fresh": "yes"}, "log_level": "info,http=debug"}
        ignored = {"region": "us", "server": {"retry_max": 3}, "name": "file", "datacenter": "other"}
        agent.reload({"moot": moot, **headers, **ignored})
        changed = agent.wait_for("some changes need a restart of the agent")["settings"]
        assert changed == "region, server.retry_max"
        tags = agent.api.tags().tags
        expected = {"rack": "8", "new": "y", "from": "variable", "mine": "1", "dc": "variable", "region": "eu"}
        assert expected.items() <= tags.items()
        assert "old" not in tags
        assert answers(agent) == ["two\n"]
        found = agent.request("GET", "/v1/agent/self", {"Host": "other.example"})
        assert (found.status, found.headers["x-fresh"]) == (200, "yes")
        assert agent.wait_for("request complete")["@level"] == "debug"


def test_a_mistake_in_the_new_configuration_keeps_the_old_one() -> None:
    config = {"moot": {"event_handlers": ["query=echo one"], "tags": {"rack": "7"}}}
    with run_agent(config=config) as agent:
        for settings, reason in (
            ("{", f"{agent.config_file}: Expecting property name"),
            ("[" * 100_000, f"{agent.config_file}: "),
            ({"moot": {"event_handlers": ["quest=x"]}}, "'quest' is not an event filter"),
            ({"moot": {"tags": {"role": "db"}}}, "agents in nomad pools set the tag role themselves"),
            ({"moot": {"tags": {"big": "x" * 600}}}, "exceeds limit of 512 bytes"),
            ({"tls": {"http": True}}, "tls.http needs tls.cert_file"),
        ):
            assert reason in agent.reload(settings, NOT_RELOADED)["reason"]
        assert answers(agent) == ["one\n"]
        assert agent.api.tags().tags["rack"] == "7"
        assert "Traceback" not in agent.log_text()


def test_a_reload_renews_certificates_and_ends_rpc_without_tls(tmp_path: Path) -> None:
    old, new = Authority(tmp_path), Authority(tmp_path, "new")
    pair = old.issue("one", ips=["127.0.0.1"], names=["server.global.nomad"])
    rpc = old.block(pair, rpc=True)
    config = {"tls": {"http": True, **rpc, "rpc_upgrade_mode": True}}
    plain, secure = NomadRpcClient("global", is_server=False), NomadRpcClient("global", is_server=False)
    secure.tls = old.contexts(pair).rpc_client
    with run_agent(config=config) as agent:

        def ping(client: NomadRpcClient) -> None:
            trio.run(partial(client.call, agent.started["rpc"], "Status.Ping", dict))

        def read(authority: Authority) -> None:
            tls = ssl.create_default_context(cafile=authority.ca_file)
            ApiClient(f"https://{agent.started['http']}", timeout=TIMEOUT, tls=tls).self_()

        read(old)
        ping(secure)
        ping(plain)
        new.issue("one", ips=["127.0.0.1"], names=["server.global.nomad"])
        agent.reload({"tls": {"http": True, **rpc}})
        read(new)
        with pytest.raises(ApiError, match="not trusted"):
            read(old)
        with pytest.raises(NomadRpcError):
            ping(plain)


def is_served(connection: socket.socket, request: bytes) -> bool:
    try:
        connection.sendall(request)
        return bool(connection.recv(65_536))
    except ConnectionError, ssl.SSLError:
        return False


def test_a_reload_closes_the_http_connections_that_lack_a_new_protection(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("one", ips=["127.0.0.1"])
    context = ssl.create_default_context(cafile=authority.ca_file)
    context.load_cert_chain(pair.cert_file, pair.key_file)
    request = b"GET /v1/moot/product HTTP/1.1\r\nHost: localhost\r\n\r\n"
    with run_agent() as agent:

        def outlasts_reload(*, over_tls: bool, **tls: bool) -> bool:
            plain = socket.create_connection(agent.started["http"].split(":"), TIMEOUT)
            with context.wrap_socket(plain, server_hostname="127.0.0.1") if over_tls else plain as connection:
                assert is_served(connection, request)
                agent.reload({"tls": authority.block(pair, **tls)})
                return is_served(connection, request)

        assert outlasts_reload(over_tls=False, rpc=True, verify_https_client=True)
        assert not outlasts_reload(over_tls=False, rpc=True, http=True)
        assert outlasts_reload(over_tls=True, rpc=True, http=True)
        assert not outlasts_reload(over_tls=True, rpc=True, http=True, verify_https_client=True)
        assert outlasts_reload(over_tls=True, rpc=True, http=True, verify_https_client=True)


def test_a_reload_closes_rpc_connections_once_tls_is_mandatory(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("one", names=["server.global.nomad"])
    ping, response = encode_request("Status.Ping", 1, {}), Header("Status.Ping", 1).encode() + EMPTY
    with run_agent() as agent, socket.create_connection(agent.started["rpc"].split(":"), TIMEOUT) as connection:

        def ask(request: bytes) -> bytes:
            connection.sendall(request)
            with connection.makefile("rb") as reader:
                return reader.read(len(response))

        assert ask(bytes([Mode.RPC]) + ping) == response
        agent.reload({"tls": authority.block(pair, rpc=True, rpc_upgrade_mode=True)})
        assert ask(ping) == response
        agent.reload({"tls": authority.block(pair, rpc=True)})
        assert not is_served(connection, ping)


def test_a_reload_shuts_a_web_servers_certificate_out_of_rpc(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("one", names=["server.global.nomad"])
    context = authority.contexts(authority.issue("web", names=["www.example.test"])).rpc_client
    ping, response = encode_request("Status.Ping", 1, {}), Header("Status.Ping", 1).encode() + EMPTY
    with run_agent() as agent:

        def connect() -> ssl.SSLSocket:
            plain = socket.create_connection(agent.started["rpc"].split(":"), TIMEOUT)
            plain.sendall(bytes([Mode.TLS]))
            return context.wrap_socket(plain)

        agent.reload({"tls": authority.block(pair, rpc=True)})
        with connect() as connection:
            connection.sendall(bytes([Mode.RPC]) + ping)
            with connection.makefile("rb") as reader:
                assert reader.read(len(response)) == response
            agent.reload({"tls": authority.block(pair, rpc=True, verify_server_hostname=True)})
            assert not is_served(connection, ping)
        with connect() as connection:
            assert not is_served(connection, bytes([Mode.RPC]) + ping)


@pytest.mark.parametrize(
    ("key", "weaker"),
    [
        ("moot.token", ""),
        ("tls.http", False),
        ("tls.rpc", False),
        ("tls.verify_https_client", False),
        ("tls.verify_server_hostname", False),
        ("tls.rpc_upgrade_mode", True),
        ("tls.tls_min_version", "tls12"),
    ],
)
def test_a_reload_can_turn_a_protection_on_but_not_off(key: str, weaker: object) -> None:
    flags = {f"tls.{name}": True for name in ("http", "rpc", "verify_https_client", "verify_server_hostname")}
    options = {**flags, "moot.token": "a", "tls.tls_min_version": "tls13"}
    weakened = {name: value for name, value in {**options, key: weaker}.items() if value != ""}
    strong, weak = load(options=options), load(options=weakened)
    check_reload(load(), weak)
    check_reload(weak, weak)
    check_reload(weak, strong)
    with pytest.raises(ConfigError, match=f"{key.removeprefix('moot.')}.* needs a restart"):
        check_reload(strong, weak)


@pytest.mark.parametrize("key", ["server.encrypt", "moot.ipc_auth"])
def test_a_reload_does_not_claim_to_add_a_secret_that_needs_a_restart(key: str) -> None:
    without = {"moot.ipc_addr": "127.0.0.1"}
    first, second = (load(options={**without, key: letter * 22 + "=="}) for letter in "AQ")
    check_reload(first, second)
    with pytest.raises(ConfigError, match=f"turning on {key} needs a restart"):
        check_reload(load(options=without), first)


def test_a_reload_can_remove_tls_settings_that_had_no_effect() -> None:
    options = {"tls.verify_https_client": True, "tls.verify_server_hostname": True, "tls.tls_min_version": "tls13"}
    check_reload(load(options=options), load())


def test_a_reload_cannot_make_an_inherited_token_valid_again(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("new")
    inherited = {"MOOT_TOKEN": "old"}
    with_file = load(environment=inherited, options={"moot.token_file": str(tmp_path / "token")})
    with pytest.raises(ConfigError, match="token_file needs a restart"):
        check_reload(with_file, load(environment=inherited))


def test_a_reload_changes_the_access_token_but_does_not_remove_it() -> None:
    with run_agent(config={"moot": {"token": "old"}}) as agent:

        def status(token: str) -> int:
            return agent.request("GET", "/v1/agent/members", {"X-Nomad-Token": token}).status

        assert (status("old"), status("new")) == (200, 403)
        agent.reload({"moot": {"token": "new"}})
        assert (status("old"), status("new")) == (403, 200)
        assert "needs a restart" in agent.reload({}, NOT_RELOADED)["reason"]
        assert (status("old"), status("new")) == (403, 200)


@pytest.mark.parametrize(
    ("path", "token"), [("/v1/moot/events", ""), ("/v1/agent/monitor?plain=true&log_level=debug", "old")]
)
def test_a_stream_lasts_until_the_token_changes(path: str, token: str) -> None:
    config = {"moot": {"token": token} if token else {}}
    with (
        run_agent(config=config) as agent,
        closing(HTTPConnection(agent.started["http"], timeout=TIMEOUT)) as connection,
    ):
        connection.request("GET", path, headers={"X-Nomad-Token": token})
        with connection.getresponse() as stream:
            agent.reload(config)
            ApiClient(agent.url, token=token, timeout=TIMEOUT).event("still-open")
            assert any(b"still-open" in line for line in stream)
            agent.reload({"moot": {"token": "new"}})
            ApiClient(agent.url, token="new", timeout=TIMEOUT).event("confidential")
            assert not any(b"confidential" in line for line in stream)

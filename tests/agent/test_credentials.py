"""Credentials in addresses appear in no output, and event handlers inherit no secrets."""

from pathlib import Path

import pytest

from moot.agent.config.advice import warnings
from moot.agent.config.keys import ADDRESS_LISTS, SECRET_KEYS, VARIABLES
from moot.agent.config.loading import load
from moot.agent.inherited import without_secrets
from moot.agent.serf_rpc.client import RpcClient, RpcError
from moot.common.credentials import redact_urls, split_addresses
from moot.common.errors import ConfigError
from moot.gossip.net.disk.files import save_keys
from moot.http.client.api import ApiClient, ApiError
from moot.lab.language.keys import without_key
from moot.lab.language.operations import KeyRequest
from moot.lab.language.syntax import format_operation, parse_operation
from tests.cli.commands import moot
from tests.support.agents import KEY, run_agent
from tests.support.processes import until

ADDRESSES = [
    "provider=aws tag_key=a secret_access_key=canary/canary",
    'any_key="a canary" provider=k8s',
    "provider=azure secret=canary,canary",
    "exec=/bin/servers --token canary",
    "https://user:canary,canary@host:4648",
    "host:4648/?token=canary",
]


@pytest.mark.parametrize("key", ADDRESS_LISTS)
def test_the_configuration_keeps_no_credentials(key: str) -> None:
    (variable,) = [name for name in VARIABLES if VARIABLES[name] == key]
    for address in ADDRESSES:
        for config in (load(options={key: [address]}), load(environment={variable: address})):
            assert "canary" not in repr(config)
            assert warnings(config)[0].startswith(f"{key}: passwords and cloud lookups are not supported: ")


def test_the_warning_names_an_exec_lookup_without_its_command() -> None:
    (notice,) = load(options={"server.retry_join": ["exec=/bin/servers --token canary"]}).notices
    assert notice.endswith("not supported: exec=***")


def test_plain_addresses_survive_next_to_a_cloud_lookup() -> None:
    assert split_addresses("a, provider=aws key=b,c,10.0.0.1:1") == ["a", "10.0.0.1:1", "provider=aws key=b,c"]


@pytest.mark.parametrize(
    "command",
    [
        "agent --retry-join provider=aws secret=canary",
        "members --address ftp://user:canary@host",
        "members --address http://user:12/canary@host",
        "members --address user:canary\N{ACCOUNT OF}@host:port",
        "members http://user:canary@host",
        "ui http://user:canary@host",
    ],
)
def test_usage_errors_show_no_credentials(command: str) -> None:
    done = moot(*command.split())
    assert done.returncode == 2
    assert "canary" not in done.stderr


@pytest.mark.parametrize(
    "text",
    [
        '{"level":"fatal","error":"bad_cookie","node":"app@moot-1"}',
        '{"url":"http://moot-2:80","@level":"error"}',
        "nodedown:rabbit@moot-1",
        "file:///node_modules/@scope/a.js http://moot-1/users/a@b",
    ],
)
def test_errors_keep_text_that_only_looks_like_a_login(text: str) -> None:
    assert redact_urls(text, ["user:canary@host", "app@moot-1"]) == text


@pytest.mark.parametrize(
    ("argument", "text", "shown"),
    [
        ("", '{"db":"sql://me:can/a@ry@db","node":"a@b"}', '{"db":"sql://***@db","node":"a@b"}'),
        ("", "https://canary@host redis://:canary@host", "https://***@host redis://***@host"),
        ("", r'sql://me:7/canary@db sql:\/\/me:can"ary@db', r"sql://***@db sql:\/\/***@db"),
        ("", r'{"db":"sql://me:can\",ary@db"}', '{"db":"sql://***@db"}'),
        ("", "http://a:1,http://me:canary@b", "http://a:1,http://***@b"),
        ("--address=me:can,ary=@host", "(me:can,ary=@host)", "(***@host)"),
        ("join 1 a:1,me:canary@b,you:other@c", "'me:canary@b'", "'***@b'"),
        ("me:can\\ary@host", repr("me:can\\ary@host"), "'***@host'"),
    ],
)
def test_errors_hide_the_logins_of_urls_and_arguments(argument: str, text: str, shown: str) -> None:
    assert redact_urls(text, [argument]) == shown


def test_errors_hide_the_login_of_an_address_variable(tmp_path: Path) -> None:
    (tmp_path / "agent.json").write_text('{"moot": {"me:canary@host": 1}}')
    assert "***@host" in moot("config", "validate", str(tmp_path), NOMAD_ADDR="me:canary@host").stderr


def test_operations_are_recorded_without_secrets() -> None:
    assert without_key(KeyRequest("use", "second")) == KeyRequest("use", "second")
    assert format_operation(without_key(KeyRequest("install", KEY))).startswith("key install key-")
    with pytest.raises(ConfigError, match="not supported"):
        parse_operation("join 1 user:canary@host")


@pytest.mark.live
def test_requests_to_join_show_no_credentials() -> None:
    options = ("--dev", "--log-level=trace", "--ipc-addr=127.0.0.1:0", "--retry-join", ADDRESSES[2])
    with run_agent(*options) as agent, RpcClient(agent.started["ipc"]) as rpc:
        with pytest.raises(RpcError, match="not supported") as over_rpc:
            rpc.call("join", Existing=ADDRESSES)
        with pytest.raises(ApiError, match="not supported") as servers:
            agent.api.request("PUT", "/v1/agent/servers", {"address": ADDRESSES})
        command = moot("join", *ADDRESSES, MOOT_ADDR=agent.url.replace("//", "//user:canary@"))
        assert "provider=aws ***: failed: passwords and cloud lookups are not supported" in command.stderr
        shown = [over_rpc.value, servers.value, command.stderr, agent.api.join(ADDRESSES), agent.api.self_()]
        assert "canary" not in repr(shown) + agent.log_text()


def test_only_variables_without_secrets_are_inherited() -> None:
    own = [name for name, key in VARIABLES.items() if key in SECRET_KEYS]
    foreign = ["NOMAD_TOKEN", "NOMAD_HTTP_AUTH", "CONSUL_HTTP_TOKEN", "SERF_RPC_AUTH", "VAULT_TOKEN"]
    secret = dict.fromkeys(own + foreign, "x") | {
        "SHORT": "bin",
        "HEADER": "Bearer a-long-token",
        "PEERS": ADDRESSES[0],
        "MOOT_CLIENT_SERVERS": ADDRESSES[4],
    }
    public = {"PATH": "/bin", "MOOT_TOKEN_FILE": "/token", "NOMAD_ADDR": "http://a", "MAIL": "a@b", "EMPTY": ""}
    assert without_secrets(secret | public, {"bin", "a-long-token"}) == public


@pytest.mark.live
def test_handlers_inherit_no_old_token_new_token_or_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"OLD": "canary-1", "NEW": "canary-2", "RING": "AAAAAAAAAAAAAAAAAAAAAA==", "KEPT": ""}.items():
        monkeypatch.setenv(f"TESTED_{name}", value)
    save_keys(tmp_path / "keyring", [bytes(16)])
    seen = tmp_path / "seen"
    handler = f"user=env | grep ^TESTED_ > {seen}"
    options = ("--keyring-file", str(tmp_path / "keyring"), "--event-handler", handler)
    with run_agent(*options, config={"moot": {"token": "canary-1"}}) as agent:
        agent.reload({"moot": {"token": "canary-2"}})
        ApiClient(agent.url, token="canary-2").event("deploy")
        until(lambda: seen.exists() and seen.stat().st_size > 0, "the handler's output")
    assert seen.read_text() == "TESTED_KEPT=\n"

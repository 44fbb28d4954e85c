"""`moot agent` as a process: its start, joins that fail, signals, restarts, and exit codes."""

import base64
import re
import signal
import socket
import uuid
from pathlib import Path

import pytest

from moot.gossip.wire.keyring import key_id
from moot.http.client.api import ApiClient
from tests.cli.commands import ask, moot
from tests.support.agents import FREE_PORTS, KEY, Agent, Pool, run_agent, run_pool, wait_until_joined
from tests.support.processes import MOOT, TIMEOUT, Piped, until

pytestmark = pytest.mark.live

INT, TERM = signal.SIGINT, signal.SIGTERM
SERF = ("--pool", "serf")


def refused_start(*options: str) -> str:
    """The output of an agent that must exit with code 1 instead of starting."""
    with run_agent(*options, wait=False) as agent:
        assert agent.process.wait(TIMEOUT) == 1
        return agent.log_text()


# ---- start


@pytest.mark.slow
def test_an_agent_prints_its_addresses_and_outlives_the_reader_of_its_output() -> None:
    with Piped(*MOOT, "agent", "--node", "a", *FREE_PORTS) as process:
        block = "".join(iter(process.stdout.readline, "==> moot agent started! Log data will stream in below:\n"))
        process.stdout.close()
        for title in ("Gossip: 127.0.0.1:", "Region (DC): global (dc1)", "Name: a"):
            assert title in block
        found = re.search(r"HTTP: (\S+)", block)
        assert found is not None
        client = ApiClient(found[1])
        client.join(["127.0.0.1:9"])  # the agent logs this failure
        client.leave()
        assert process.wait(TIMEOUT) == 0


def test_a_dev_agent_has_the_tags_versions_and_settings_of_a_nomad_server() -> None:
    with run_agent("--node", "a", "--region", "eu", "--dc", "north", "--dev", "--tag", "rack=7") as agent:
        (member,) = agent.api.members()["Members"]
        assert member["Name"] == agent.started["name"] == "a.eu"
        tags = member["Tags"]
        assert uuid.UUID(tags.pop("id"))
        assert tags == {
            "role": "nomad", "region": "eu", "dc": "north", "vsn": "1", "mvn": "1", "build": "0.16.0",
            "rpc_addr": "127.0.0.1", "port": agent.started["rpc"].rpartition(":")[2], "raft_vsn": "3",
            "bootstrap": "1", "expect": "1", "rack": "7",
        }  # fmt: skip
        versions = [member.get(layer + kind) for layer in ("Protocol", "Delegate") for kind in ("Min", "Max", "Cur")]
        assert versions == [1, 5, 2, 2, 5, 4]
        config = agent.api.self_()["config"]
        assert (config["DevMode"], config["EnableDebug"], config["LogLevel"]) == (True, True, "DEBUG")


def test_http_listens_at_several_addresses() -> None:
    with run_agent("--http-addr", "127.0.0.1 127.0.0.2") as agent:
        first, second = agent.api.agent().http_addresses
        assert first == agent.started["http"]
        assert second.startswith("127.0.0.2:")
        assert ApiClient(second).self_()["config"] == agent.api.self_()["config"]


@pytest.mark.parametrize("option", ["--serf-port", "--http-port", "--rpc-port", "--ipc-addr"])
def test_a_port_in_use_is_an_error_that_names_the_option(option: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        value = address if option == "--ipc-addr" else address.rpartition(":")[2]
        assert re.search(rf"{address}: .*; use a different .*{option}", refused_start(option, value))


def test_a_data_directory_keeps_the_node_id_and_belongs_to_one_agent(tmp_path: Path) -> None:
    ids = set()
    for _ in range(2):
        with run_agent("--data-dir", str(tmp_path)) as agent:
            ids.add(agent.api.members()["Members"][0]["Tags"]["id"])
            refused = refused_start("--data-dir", str(tmp_path), "--encrypt", KEY)
            assert f"data directory {tmp_path}/moot: another agent is using it" in refused
            assert not (tmp_path / "moot" / "local.keyring").exists()
    assert ids == {(tmp_path / "moot" / "node-id").read_text().strip()}
    assert [path.name for path in tmp_path.iterdir()] == ["moot"]  # the rest may belong to Nomad or Consul


def test_an_rpc_port_that_other_servers_cannot_reach_is_reported() -> None:
    with run_agent(config={"addresses": {"rpc": "127.0.0.2"}}) as elsewhere, run_agent() as agent:
        assert (
            "RPC listens on 127.0.0.2 only, but other servers call it at the gossip address" in elsewhere.log_text()
        )
        assert "RPC listens on" not in agent.log_text()


def test_scripts_do_not_inherit_secrets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MOOT_ENCRYPT", KEY)
    monkeypatch.setenv("MOOT_TOKEN", "s3cret")
    seen = tmp_path / "seen"
    with run_agent(*SERF, "--event-handler", f"member-join=env > {seen}; echo end >> {seen}"):
        until(lambda: seen.exists() and seen.read_text().endswith("end\n"), "the handler")
    assert not [secret for secret in (KEY, "s3cret") if secret in seen.read_text()]


# ---- joins


def test_a_join_at_start_needs_one_address_that_works() -> None:
    unreachable = ("--join", "127.0.0.1:9")
    with (
        run_agent("--node", "a") as first,
        run_agent("--node", "b", *unreachable, "--join", first.started["gossip"]) as second,
    ):
        assert second.wait_for("not joined")["target"] == "127.0.0.1:9"
        assert second.wait_for("joined")["target"] == first.started["gossip"]
        assert second.statuses() == {"a.global": "alive", "b.global": "alive"}
    refused = refused_start(*unreachable, "--join", "no-such-host.invalid")
    assert (
        "could not join any address: Failed to join 127.0.0.1: dial tcp 127.0.0.1:9: connect: connection refused"
        in refused
    )
    assert "Failed to resolve no-such-host.invalid" in refused


def test_an_agent_ends_after_its_last_retry() -> None:
    options = ("--retry-join", "127.0.0.1:9", "--retry-max", "1", "--retry-interval", "100ms")
    assert '"max join retry exhausted, exiting"' in refused_start(*options)


@pytest.mark.parametrize(
    ("options", "hint"),
    [
        (["--label", "blue"], "check --label and --encrypt"),
        (["--encrypt", KEY], "check the key"),
        (["--pool", "serf"], "--pool serf"),
    ],
)
def test_a_join_of_an_incompatible_pool_fails_with_a_hint(options: list[str], hint: str) -> None:
    with run_agent("--node", "a") as plain, run_agent("--node", "b", *options) as other:
        assert hint in ask(plain, "join", other.started["gossip"], code=1)
        assert plain.statuses() == {"a.global": "alive"}


@pytest.mark.parametrize("security", [(), ("--encrypt", KEY), ("--label", "blue")])
def test_a_wrong_port_is_named_together_with_the_right_one(security: tuple[str, ...]) -> None:
    with run_agent("--node", "a", *security) as agent:
        http, rpc, gossip = (agent.started[service] for service in ("http", "rpc", "gossip"))
        with (
            run_agent("--client", "--node", "c", "--servers", http) as one,
            run_agent("--client", "--node", "d", "--servers", gossip) as two,
        ):
            assert f"{http} is an HTTP port; RPC uses 4647" in one.wait_for("no server responds")["reason"]
            assert f"{gossip} is a gossip port; RPC uses 4647" in two.wait_for("no server responds")["reason"]
        for address, service in ((http, "an HTTP port"), (rpc, "an RPC port")):
            refused = moot("join", address, "--address", agent.url).stderr
            assert f"{address} is {service}; gossip uses 4648" in refused
        for address, service in ((rpc, "an RPC port"), (gossip, "a gossip port")):
            refused = moot("members", "--address", f"http://{address}").stderr
            assert f"{address} is {service}; HTTP uses 4646" in refused


# ---- signals


def test_an_agent_survives_the_user_signals() -> None:
    with run_agent("--node", "a") as agent:
        for count, number in enumerate((signal.SIGUSR1, signal.SIGUSR2), 1):
            agent.process.send_signal(number)
            assert agent.wait_for("signal ignored", count)["signal"] == number.name
        assert agent.statuses() == {"a.global": "alive"}


@pytest.mark.parametrize(("number", "code"), [(INT, 1), (TERM, 0)])
def test_a_signal_ends_an_agent_which_leaves_only_if_that_is_configured(number: signal.Signals, code: int) -> None:
    with run_pool(2, "--leave-on-terminate") as (first, second):
        assert second.signal(number) == code
        if code == 0:
            first.wait_for_status("n2.global", "left")
        else:
            assert first.statuses()["n2.global"] != "left"


def test_a_second_signal_cuts_the_leave_short() -> None:
    with run_pool(2, "--leave-on-interrupt") as (_, second):
        assert second.signal(INT, TERM) == 1
        assert second.lines("Gracefully shutting down agent...")


@pytest.mark.slow
def test_a_signal_lets_a_leave_finish_that_a_client_requested() -> None:
    with run_pool(2, "--leave-on-terminate") as (first, second):
        host, _, port = second.started["http"].partition(":")
        with socket.create_connection((host, int(port)), timeout=TIMEOUT) as client:
            client.sendall(b"PUT /v1/moot/leave HTTP/1.1\r\nHost: localhost\r\n\r\n")
            until(lambda: second.statuses()["n2.global"] in ("leaving", "left"), "the start of the leave")
            assert second.signal(TERM) == 0
            assert client.recv(4096).startswith(b"HTTP/1.1 200 ")
        first.wait_for_status("n2.global", "left")


def test_a_signal_during_the_join_at_start_ends_it_without_an_error() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        target = f"127.0.0.1:{silent.getsockname()[1]}"
        with run_agent("--join", target, wait=False) as agent:
            silent.settimeout(TIMEOUT)
            connection, _ = silent.accept()
            with connection:
                assert agent.signal(TERM) == 1
            assert "moot: " not in agent.log_text()


# ---- restarts and names


@pytest.mark.slow
def test_a_killed_pool_forms_again_with_its_rotated_key(tmp_path: Path) -> None:
    def start(pool: Pool, number: int, *options: str) -> Agent:
        # the lan profile gives members twice as long to list their keys
        return pool.start(f"n{number}", number, "--profile", "lan", "--data-dir", f"{tmp_path}/{number}", *options)

    with Pool() as pool:
        first, second = start(pool, 1, "--encrypt", KEY), start(pool, 2, "--encrypt", KEY)
        pool.join()
        ask(first, "keys", "rotate")
        (key,) = first.api.keys().keys
        snapshot = tmp_path / "2" / "moot" / "local.snapshot"
        until(lambda: first.started["gossip"] in snapshot.read_text(), "the peer in the snapshot")
        pool.close()
        first, second = start(pool, 1, "--encrypt", KEY), start(pool, 2)
        wait_until_joined(first, second)
        assert [entry.id for entry in second.api.keys().keys] == [key.id]
        warning = f"the configured key {key_id(base64.b64decode(KEY))} is not used, because "
        assert warning in first.log_text()
        assert warning not in second.log_text()


def address_of(agent: Agent, name: str) -> str:
    """Where the agent sees a member."""
    (member,) = [member for member in agent.api.members()["Members"] if member["Name"] == name]
    return f"{member['Addr']}:{member['Port']}"


@pytest.mark.slow
def test_an_agent_with_a_duplicate_name_exits_or_causes_a_warning() -> None:
    with run_pool(3, *SERF) as agents:
        join = ("--node", "n2", *SERF, "--join", agents[0].started["gossip"])
        with run_agent(*join) as second:
            assert second.process.wait(TIMEOUT) == 1
            first = agents[1].started["gossip"]
            assert f"a member named 'n2' at {first}; choose a different name with --node" in second.log_text()
        with run_agent(*join, "--conflict", "warn") as third:
            line = agents[0].wait_for("two members have the same name; the first is kept")
            assert (line["name"], line["kept"]) == ("n2", agents[1].started["gossip"])
            assert third.process.poll() is None
        until(lambda: all(address_of(agent, "n2") == agents[1].started["gossip"] for agent in agents), "the first n2")


@pytest.mark.slow
def test_a_failed_members_name_can_be_used_elsewhere_after_a_while() -> None:
    with run_pool(2, *SERF, "--reclaim-after", "1s") as (first, second):
        second.signal(signal.SIGKILL)
        first.wait_for_status("n2", "failed")
        with run_agent("--node", "n2", *SERF, "--profile", "local", "--retry-join", first.started["gossip"]) as again:
            until(lambda: address_of(first, "n2") == again.started["gossip"], "the name at its new address")
            wait_until_joined(first, again)


def test_the_log_names_an_address_that_has_too_many_http_connections() -> None:
    with run_agent(config={"limits": {"http_max_conns_per_client": 1}}) as agent:
        address = agent.started["http"].split(":")
        with socket.create_connection(address, TIMEOUT), socket.create_connection(address, TIMEOUT):
            assert agent.wait_for("too many connections from one address")["client"] == "127.0.0.1"

"""The command line without a pool: help, usage, errors, exit codes, and how single lines are printed."""

import base64
import io
import os
import shlex
import signal
import subprocess
import sys
import threading
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any
from unittest.mock import patch

import click
import pytest
from msgspec import convert

from moot.cli import main
from moot.cli.arguments import INPUT_MAX, input_of
from moot.cli.dashes import with_double_dashes
from moot.cli.interruptions import STOP_SIGNALS, Interrupted, exit_on_signal, outliving_readers
from moot.cli.pool.events import event_line, reply_text
from moot.common.errors import ConfigError
from moot.gossip.config import WAN
from moot.http.client.api import ApiClient
from moot.http.schema import Change, Clocks, Contact, Event, EventKind, QueryResponse, Suspicion, View
from moot.testing import BlockingCluster
from tests.cli.commands import moot
from tests.cli.responses import member_view
from tests.support.agents import KEY, run_agent, run_cluster, run_pool
from tests.support.processes import MOOT
from tests.support.rpc import answering

UNREACHABLE = "http://127.0.0.1:9"
NEEDLESS = {
    *("trio", "cryptography", "structlog", "msgspec", "msgpack"),
    *("http", "email", "ssl", "hashlib", "gzip", "asyncio", "logging", "subprocess"),
    *("moot.gossip.swim", "moot.gossip.serf", "moot.gossip.wire", "moot.gossip.net", "moot.gossip.sim"),
}
"""Modules that would double the time of a command that only asks an agent."""


def test_every_command_explains_itself() -> None:
    assert set(main.COMMANDS) <= set(moot("--help").stdout.split())
    for name in main.COMMANDS:
        assert f"Usage: moot {name}" in moot(name, "--help").stdout
        assert isinstance(main.load_command(name), click.Group) == (name in main.GROUPS)
    assert moot("--version").stdout == moot("version").stdout == "moot 0.16.0\n"
    assert moot("help").stdout == moot("--help").stdout
    assert "-d, --detach" in moot("help", "cluster", "up").stdout


@pytest.mark.parametrize("group", main.GROUPS)
def test_a_group_shows_the_whole_summary_of_each_command(group: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    assert "..." not in moot(group, "--help").stdout.partition("--help")[2]


def test_the_help_for_clusters_begins_with_up() -> None:
    assert "Commands:\n  up " in moot("cluster", "--help").stdout


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("force-leave -prune x", "--prune x"),
        ("members -status=alive -detailed -h", "--status=alive --detailed -h"),
        ("keys list -json", "list --json"),
        ("agent -server -dev", "--server --dev"),
        ("members -name -json -json", "--name -json --json"),
        ("event -- deploy -json", "-- deploy -json"),
        ("cluster logs -fn 5", "logs -fn 5"),
        ("chaos event deploy -now -json", "event deploy -now --json"),
    ],
)
def test_long_options_may_have_one_dash(given: str, expected: str) -> None:
    name, *arguments = given.split()
    assert list(with_double_dashes(main.load_command(name), arguments)) == expected.split()


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder", "without_coverage")
def test_commands_that_ask_an_agent_load_neither_the_engine_nor_large_libraries() -> None:
    code = (
        "import sys\nfrom moot.cli.main import run\n"
        "assert run(['members', '--json']) == 0\n"
        f"print(sorted({NEEDLESS!r} & set(sys.modules)))\n"
    )
    with BlockingCluster(1) as local:
        selected = os.environ | {"MOOT_CLUSTER": local.cluster.name}
        assert subprocess.check_output([sys.executable, "-c", code], text=True, env=selected).endswith("\n[]\n")


def loads_trio(arguments: str, **environment: str) -> bool:
    """Whether a successful command imports trio."""
    code = "import sys\nfrom moot.cli.main import run\nassert run(sys.argv[1:]) == 0\nprint('trio' in sys.modules)"
    command = [sys.executable, "-c", code, *arguments.split()]
    return subprocess.check_output(command, text=True, env=os.environ | environment).split()[-1] == "True"


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder", "without_coverage")
def test_commands_that_only_send_a_request_do_not_load_trio() -> None:
    with run_pool(2, "--encrypt", KEY) as (first, second):
        commands = [
            *("members", "info", "view", "tags --set a=b", "event a", "query a", "events --no-follow", "keys list"),
            *("why", "keygen", f"join {second.started['gossip']}", f"leave --address {second.url}", "force-leave n2"),
        ]
        assert [command for command in commands if loads_trio(command, MOOT_ADDR=first.url)] == []


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder", "without_coverage")
def test_commands_for_a_running_cluster_do_not_load_trio() -> None:
    commands = ["cluster status", "cluster env", "chaos clear", "join 2", "leave 2", "force-leave --prune --force 2"]
    with run_cluster(size=2):
        assert [command for command in commands if loads_trio(command)] == []


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("membrs", "No such command 'membrs'. Did you mean 'members'?"),
        ("zzzzz", "No such command 'zzzzz'."),
        ("up", "No such command 'up'. Did you mean `moot cluster up`?"),
        ("cluster kill 2", "Did you mean `moot chaos kill`?"),
        ("start", "Did you mean `moot cluster start` or `moot chaos start`?"),
        ("members -status=(", "is not a regular expression"),
        ("members ops:canary@host", "extra argument (***@host)"),
        ("members http://ops:can@ary@host", "extra argument (http://***@host)"),
        ("members ops@host", "extra argument (ops@host)"),
        ("join", "Missing argument 'ADDR...'"),
        ("members --status (", "is not a regular expression"),
        ("members --tag x", "'x' must be KEY=VALUE"),
        ("members --address ftp://x", "is not a valid agent address"),
        ("agent --zzz", "No such option '--zzz'"),
        ("keys install", "Missing argument 'KEY'"),
        ("chaos loss", "write it as: loss PERCENT"),
        ("chaos loss 200%", "'200%' is not a fraction"),
        ("chaos clock 1", "write it as: clock MEMBERS"),
        ("chaos key foo", "write it as: key list|install KEY|use KEY|remove KEY [by MEMBER]"),
        ("query load --timeout 0", "--timeout must be at least 10ms"),
        ("events --since 10", "--since needs a unit, as in 10s or 10m"),
        ("lab sweep dead-seed --vary size=5 --seeds 1 --jobs 1 --metrics x", "no run measured x; choose --metrics"),
        ("chaos join 1 2", "use `moot join TARGET --address MEMBER`"),
        ("chaos prune 3", "use `moot force-leave --prune MEMBER`"),
        ("chaos stop 2", "use `moot chaos kill MEMBERS` or `moot chaos pause MEMBERS`"),
        ("force-leave --prune 3 by 2", "moot force-leave --prune 3 --address 2"),
        ("leave 3 --address 2", "either MEMBERS or --address"),
        ("chaos smile", "No such command 'smile'"),
        ("chaos random --faults smile", "'smile' is not a random fault"),
    ],
)
def test_wrong_usage_is_exit_code_2_and_points_to_help(arguments: str, expected: str) -> None:
    done = moot(*arguments.split())
    assert (done.returncode, done.stderr[:6]) == (2, "moot: ")
    assert expected in done.stderr
    assert "--help`" in done.stderr


def test_a_mistake_in_an_option_of_the_agent_is_exit_code_1() -> None:
    done = moot("agent", "-dev", "-server=false", "-tag", "a=1", "-profile=zz")
    assert (done.returncode, done.stderr) == (1, "moot: --profile: moot.profile: must be lan, local or wan\n")


@pytest.mark.parametrize("command", ["members", "join x", "leave", "force-leave x", "info"])
def test_without_an_agent_commands_say_how_to_start_one(command: str) -> None:
    done = moot(*command.split(), "--address", UNREACHABLE)
    advice = f"moot: no agent answers at {UNREACHABLE} (connection refused). Start one with `moot agent`"
    assert (done.returncode, done.stderr[: len(advice)]) == (1, advice)


def test_the_address_comes_from_the_option_then_moot_addr_then_nomad_addr() -> None:
    variables = {"NOMAD_ADDR": "http://127.0.0.1:7", "MOOT_ADDR": "http://127.0.0.1:8"}
    assert "127.0.0.1:7" in moot("members", NOMAD_ADDR=variables["NOMAD_ADDR"]).stderr
    assert "127.0.0.1:8" in moot("members", **variables).stderr
    assert "127.0.0.1:9" in moot("members", "--address", UNREACHABLE, **variables).stderr


@pytest.mark.live
def test_commands_send_the_access_token_of_the_environment(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("s3cret\n")
    with run_agent(config={"moot": {"token_file": str(tmp_path / "token")}}) as agent:
        command = ("members", "--address", agent.url)
        for variable in ("MOOT_TOKEN", "NOMAD_TOKEN"):
            assert moot(*command, **{variable: "s3cret"}).returncode == 0
        assert "Permission denied (HTTP 403). Hint: the agent requires an access token" in moot(*command).stderr
        assert "ACL token not found" in moot(*command, MOOT_TOKEN="wrong").stderr


@pytest.mark.parametrize(
    ("login", "status", "body", "ending"),
    [
        ("", "401 Unauthorized", "<html>", "requires a password; put USER:PASSWORD@ before the host (HTTP 401)"),
        ("ops:canary@", "401 Unauthorized", "canary?", "rejects the user or the password in the address (HTTP 401)"),
        ("", "403 Forbidden", "<p>Permission denied", "responds with an error page: Forbidden (HTTP 403)"),
        ("", "501 Unsupported", "\n<!DOCTYPE html>", "responds with an error page: Unsupported (HTTP 501)"),
        ("", "403 Forbidden", "the host name is not allowed", "the host name is not allowed (HTTP 403)"),
        ("", "403 Forbidden", "rpc error: ACL token expired", "allows this; set MOOT_TOKEN"),
    ],
)
def test_an_error_shows_no_web_page_and_only_a_hint_that_applies(
    login: str, status: str, body: str, ending: str
) -> None:
    with answering(f"HTTP/1.0 {status}\r\n\r\n{body}".encode()) as (address, _):
        errors = moot("members", "--address", f"http://{login}{address}").stderr
    assert errors.endswith(f"{ending}\n")
    assert "<" not in errors
    assert "canary" not in errors


@pytest.mark.slow
@pytest.mark.parametrize(
    ("redirected", "code", "message"),
    [
        ("keygen >/dev/full", 1, "moot: No space left on device\n"),
        ("keygen >&-", 0, ""),
        ("lab list --json >&-", 0, ""),
        ("chaos clock 3 -1h", 1, "moot: no cluster is running"),
        ("chaos kill -h", 0, ""),
    ],
)
def test_closed_and_full_files_give_no_traceback(
    redirected: str, code: int, message: str, own_state_folder: Path
) -> None:
    command = ["sh", "-c", f"{shlex.join(MOOT)} {redirected}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr[: len(message) or None]) == (code, message)


@pytest.mark.live
def test_a_closed_standard_input_gives_no_traceback() -> None:
    with run_agent() as agent:
        command = ["sh", "-c", f"{shlex.join(MOOT)} event x - --address {agent.url} <&-"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (1, "moot: standard input is closed\n")


def test_a_closed_pipe_gives_no_traceback() -> None:
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as output:
        done = subprocess.run([*MOOT, "keygen"], stdout=output, stderr=subprocess.PIPE, check=False)
    assert (done.returncode, done.stderr) == (1, b"")


def test_a_join_may_take_a_lookup_and_a_connection_with_the_slowest_profile() -> None:
    with patch("moot.cli.connection.connect", side_effect=ConfigError("enough")) as connect:
        moot("join", "seeds.test", "--address", "http://127.0.0.1:1")
    _, timeout = connect.call_args.args
    assert timeout > 2 * WAN.stream_timeout


def test_keygen_makes_a_new_key_of_32_bytes() -> None:
    first, second = (base64.b64decode(moot("keygen").stdout, validate=False) for _ in range(2))
    assert len(first) == len(second) == 32
    assert first != second


# ---- signals


@pytest.mark.parametrize("number", STOP_SIGNALS)
def test_a_signal_becomes_the_exit_code(number: signal.Signals, capsys: pytest.CaptureFixture[str]) -> None:
    before = signal.getsignal(number)
    with pytest.raises(click.exceptions.Exit) as ended, exit_on_signal("it has ended"):
        signal.raise_signal(number)
    assert ended.value.exit_code == 128 + number
    assert capsys.readouterr().err == f"moot: interrupted by {number.name}; it has ended\n"
    assert signal.getsignal(number) is before


def test_a_write_to_a_closed_pipe_interrupts_the_block_at_its_next_check() -> None:
    reader, writer = os.pipe()

    def print_twice() -> None:
        with outliving_readers(), exit_on_signal("it has ended") as check_pipe:
            click.echo("read")
            check_pipe()
            os.close(reader)
            click.echo("unread")
            check_pipe()

    with open(writer, "w") as output, redirect_stdout(output), pytest.raises(click.exceptions.Exit) as ended:
        print_twice()
    assert ended.value.exit_code == 128 + signal.SIGPIPE


def test_a_second_signal_does_not_interrupt_the_cleanup() -> None:
    with exit_on_signal("it has ended"):
        with pytest.raises(Interrupted):
            signal.raise_signal(signal.SIGINT)
        signal.raise_signal(signal.SIGTERM)


def test_a_signal_only_asks_a_block_with_threads_to_stop() -> None:
    stop = threading.Event()
    waits = []

    def wait_for_a_thread() -> None:
        with exit_on_signal("it has ended", stop), ThreadPoolExecutor() as threads:
            waiting = threads.submit(stop.wait, 10)
            signal.raise_signal(signal.SIGTERM)
            waits.append(waiting.result())

    with pytest.raises(click.exceptions.Exit) as ended:
        wait_for_a_thread()
    assert (waits, ended.value.exit_code) == ([True], 128 + signal.SIGTERM)


def test_under_nohup_sighup_stays_ignored() -> None:
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with exit_on_signal("it has ended"):
            signal.raise_signal(signal.SIGHUP)
        assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    finally:
        signal.signal(signal.SIGHUP, before)


# ---- lines


MEMBER = {"name": "b\x1b[31m", "address": "127.0.0.2:7946", "status": "alive", "incarnation": 1}
TIME = "2026-11-24T00:07:26.123Z"


@pytest.mark.parametrize(
    ("event", "expected"),
    [
        ({"kind": "failed", "member": MEMBER, "accuser": "a"}, "failed     b\\x1b[31m 127.0.0.2:7946 accused by a"),
        ({"kind": "user-event", "name": "deploy", "text": "a\nb"}, "user-event deploy 'a\\nb'"),
        ({"kind": "query", "name": "load", "sender": "a", "payload": "/w=="}, "load from a with a binary payload"),
        ({"kind": "gap", "lost": 70}, "gap        70 events are missing"),
    ],
)
def test_an_event_is_a_line_without_control_characters(event: Mapping[str, Any], expected: str) -> None:
    line = event_line(convert({"id": "a.1", "time": TIME, **event}, Event))
    assert expected in line
    assert line.isprintable()


def test_responses_are_printed_without_control_characters() -> None:
    def text(text: str | None = None, payload: str = "") -> str:
        return reply_text(QueryResponse(sender="n1", payload=payload, text=text))

    assert text(text="0.5\n") == "n1: 0.5"
    assert text(text="a\n\x1b[31mb\n") == "n1:\n  a\n  \\x1b[31mb"
    assert text(payload="/w==") == "n1: 1 byte; see --json"


@pytest.mark.parametrize(("given", "sent"), [("err", "error"), ("ERR", "error"), ("debug", "debug")])
def test_monitor_accepts_serfs_names_for_levels(given: str, sent: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ApiClient, "log", lambda _, query: [dict(query)["log_level"]])
    monkeypatch.setattr(ApiClient, "request", lambda *_: b'{"product": "moot"}')
    assert moot("monitor", "--log-level", given, "--address", "x").stdout == f"{sent}\n"


def test_a_view_shows_suspicions(monkeypatch: pytest.MonkeyPatch) -> None:
    joined = Change(kind=EventKind.JOINED, time="2026-11-23T23:47:26.123Z", accuser="")
    silent = Contact(state="silent", tried=TIME, answered=None, reason="")
    until = "2026-11-24T00:07:30.000Z"
    suspicion = Suspicion(accusers=["a", "c\x1b"], confirmations=1, confirmations_wanted=2, since=TIME, until=until)
    rows = [member_view("a"), member_view("b", udp=silent, change=joined), member_view("c", suspicion=suspicion)]
    answer = View(name="a", time=TIME, health_score=3, clocks=Clocks(member=1, event=1, query=1), members=rows)
    monkeypatch.setattr(ApiClient, "view", lambda _: answer)
    monkeypatch.setattr(ApiClient, "request", lambda *_: b'{"product": "moot"}')  # the agent is moot
    caption, _, _, second, third, suspected = moot("view", "--address", "x").stdout.splitlines()
    assert caption.startswith("a sees 3 members; the agent itself is slow (health score 3)")
    assert second.split() == ["b", "alive", "4", "0", "silent", "?", "0.9", "ms", "joined", "20", "min", "ago"]
    assert third.split()[1] == "suspect"
    assert suspected == "c is suspected by a, c\\x1b, and has 3.9 s left to refute"


def test_validate_reads_the_node_id_but_creates_none(tmp_path: Path) -> None:
    config, stored = tmp_path / "agent.hcl", tmp_path / "moot" / "node-id"
    config.write_text(f'data_dir = "{tmp_path}"')
    stored.parent.mkdir()
    assert (moot("config", "validate", str(config)).returncode, stored.exists()) == (0, False)
    stored.touch()
    done = moot("config", "validate", str(config))
    assert (done.returncode, "contains no UUID" in done.stderr) == (1, True)


def test_standard_input_is_read_whole_or_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(bytes(INPUT_MAX))))
    assert input_of("-") == bytes(INPUT_MAX)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(bytes(3 * INPUT_MAX))))
    with pytest.raises(click.ClickException, match="standard input has more than"):
        input_of("-")
    assert sys.stdin.buffer.tell() == INPUT_MAX + 1

"""An agent keeps running when its output blocks, and reads and writes no file on its event loop."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from moot.agent import output
from moot.agent.output import QueuedOutput
from moot.http.client.api import ApiClient
from tests.support.agents import FREE_PORTS, KEY, OTHER_KEY, run_agent
from tests.support.certificates import Authority
from tests.support.pool import no_threads
from tests.support.processes import TIMEOUT, until


class Pipe:
    """A pipe that is read only when the test asks for it."""

    def __init__(self) -> None:
        self.reading, self.writing = os.pipe()
        os.set_blocking(self.reading, False)
        self._received = b""

    def fill(self) -> None:
        """Fill the pipe with blank lines, through a descriptor of its own so that other writers still block."""
        with open(f"/proc/self/fd/{self.writing}", "wb", buffering=0) as file:
            os.set_blocking(file.fileno(), False)
            for size in (4096, 1):
                while file.write(b"\n" * size):
                    continue

    def read_until(self, text: str) -> list[str]:
        """Read until `text` has arrived, and return all lines so far, except blank ones."""

        def has_arrived() -> bool:
            with contextlib.suppress(BlockingIOError):
                self._received += os.read(self.reading, 2**20)
            return text.encode() in self._received

        until(has_arrived, text)
        return [line for line in self._received.decode().splitlines() if line]


@pytest.fixture
def pipe() -> Iterator[Pipe]:
    pipe = Pipe()
    yield pipe
    os.close(pipe.reading)
    os.close(pipe.writing)


@pytest.mark.parametrize("blocking", [True, False])
def test_lines_beyond_the_limit_are_dropped_and_reported_when_the_pipe_moves(
    pipe: Pipe, monkeypatch: pytest.MonkeyPatch, blocking: bool
) -> None:
    monkeypatch.setattr(output, "QUEUE_MAX", 10 * len("line 00\n"))
    pipe.fill()
    os.set_blocking(pipe.writing, blocking)
    stream, lines = QueuedOutput(pipe.writing), [f"line {number:02}" for number in range(25)]
    for line in lines:
        stream.write(f"{line}\n")
    assert stream.dropped == 15
    pipe.read_until("dropped")
    stream.write("later\n")
    assert pipe.read_until("later") == [*lines[:10], "moot: 15 lines of output were dropped", "later"]


def test_lines_for_a_pipe_without_a_reader_are_counted() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    stream = QueuedOutput(writing)
    stream.write("one\ntwo\n")
    until(lambda: stream.dropped == 2, "both lines are dropped")
    os.close(writing)


def test_lines_wait_while_no_thread_can_be_started(pipe: Pipe) -> None:
    stream = QueuedOutput(pipe.writing)
    with no_threads():
        stream.write("one\n")
    stream.write("two\n")
    assert pipe.read_until("two") == ["one", "two"]


def test_lines_wait_while_the_disk_is_full(tmp_path: Path) -> None:
    with open("/dev/full", "wb") as full, (tmp_path / "log").open("wb") as log:
        stream = QueuedOutput(full.fileno())
        stream.write("one\n")
        time.sleep(output.RETRY_INTERVAL)  # lets the first attempt fail
        os.dup2(log.fileno(), full.fileno())
        until(lambda: (tmp_path / "log").read_text() == "one\n", "the line is written")


def python(body: str, stall_timeout: float) -> list[str]:
    """A command line that runs `body` with queued output."""
    code = f"import sys, warnings, moot.agent.output as output\ndef main():\n {body}\n"
    code += f"output.STALL_TIMEOUT = {stall_timeout}\nsys.exit(output.run_with_queued_output(main))"
    return [sys.executable, "-c", code]


@pytest.mark.slow
def test_queued_lines_are_written_before_the_process_exits(pipe: Pipe, tmp_path: Path) -> None:
    pipe.fill()
    done = tmp_path / "done"
    command = python(f"print(*range(50_000), sep='\\n'); open('{done}', 'w').close()", stall_timeout=TIMEOUT)
    with subprocess.Popen(command, stdout=pipe.writing):
        until(done.exists, "everything is queued")
        assert pipe.read_until("49999\n") == [str(number) for number in range(50_000)]


def test_warnings_and_tracebacks_do_not_keep_a_process_from_exiting(pipe: Pipe) -> None:
    pipe.fill()
    command = python("print('a'); warnings.warn('b'); 1 / 0", stall_timeout=0.1)
    assert subprocess.call(command, stdout=pipe.writing, stderr=pipe.writing, timeout=TIMEOUT) == 1


@contextlib.contextmanager
def piped_agent(pipe: Pipe, *arguments: str) -> Iterator[tuple[subprocess.Popen[bytes], ApiClient]]:
    """Run Python with `arguments`, which start an agent. Both of its output streams go to the pipe."""
    command = [*arguments, "--pool=serf", "--profile=local", "--node=piped", "--log-json", *FREE_PORTS]
    with subprocess.Popen(command, stdout=pipe.writing, stderr=pipe.writing) as process:
        try:
            (started,) = (json.loads(line) for line in pipe.read_until("agent started") if "agent started" in line)
            yield process, ApiClient(f"http://{started['http']}", timeout=TIMEOUT)
        finally:
            process.kill()


def script(setup: str) -> tuple[str, ...]:
    """A command line that runs `setup` and then `moot agent`."""
    return (sys.executable, "-c", f"{setup}\nfrom moot.cli.main import main\nmain()", "agent")


@pytest.mark.slow
def test_an_agent_with_a_full_pipe_serves_reports_dropped_lines_and_leaves(pipe: Pipe, tmp_path: Path) -> None:
    config = tmp_path / "agent.json"
    config.write_text('{"leave_on_terminate": true, "log_level": "debug"}')
    small_queue = script("import moot.agent.output\nmoot.agent.output.QUEUE_MAX = 4096")
    with (
        run_agent("--pool=serf", "--profile=local") as peer,
        piped_agent(pipe, *small_queue, f"--config={config}") as (process, api),
    ):
        pipe.fill()
        assert api.join([peer.started["gossip"]]) == (1, "")
        for _ in range(50):
            api.members()
        gauges = json.loads(api.request("GET", "/v1/metrics"))["Gauges"]
        (dropped,) = (gauge["Value"] for gauge in gauges if gauge["Name"] == "moot_dropped_log_lines_total")
        report = next(json.loads(line) for line in pipe.read_until("were dropped") if "were dropped" in line)
        assert report["count"] >= dropped > 0

        pipe.fill()
        process.send_signal(signal.SIGTERM)
        assert process.wait(TIMEOUT) == 0
        peer.wait_for_status("piped", "left")


WATCH_FILES = """
import os, sys, trio
def watch(event, arguments):
    if event == "open" and trio.lowlevel.in_trio_run() and os.path.exists(os.environ["WATCHING"]):
        if isinstance(arguments[0], str | bytes | os.PathLike) and not os.fsdecode(arguments[0]).startswith("/proc/"):
            os.write(2, f"opened on the event loop: {arguments[0]}\\n".encode())
sys.addaudithook(watch)
"""


@pytest.mark.slow
@pytest.mark.usefixtures("without_coverage")
def test_a_running_agent_opens_no_file_on_its_event_loop(
    pipe: Pipe, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = tmp_path / "agent.json"
    authority = Authority(tmp_path)
    tls = authority.block(authority.issue("agent"), rpc=True)
    config.write_text(json.dumps({"leave_on_terminate": True, "server": {"encrypt": KEY}, "tls": tls}))
    monkeypatch.setenv("WATCHING", str(tmp_path / "watching"))
    options = (f"--config={config}", f"--data-dir={tmp_path}", "--event-handler=query=echo yes")
    with piped_agent(pipe, *script(WATCH_FILES), *options) as (process, api):
        (tmp_path / "watching").touch()
        for path in ("/ui/", "/v1/metrics", "/v1/agent/self", "/v1/moot/agent", "/v1/moot/openapi"):
            api.request("GET", path)
        api.request("PUT", "/v1/moot/keys/install", body={"key": OTHER_KEY})
        api.request("PUT", "/v1/moot/force-leave", [("name", "piped")])
        api.request("PUT", "/v1/moot/tags", body={"set": {"role": "web"}})
        api.request("PUT", "/v1/moot/query", body={"name": "q", "tags": {"role": "w.*"}})
        process.send_signal(signal.SIGHUP)
        pipe.read_until("configuration reloaded")
        process.send_signal(signal.SIGTERM)
        assert process.wait(TIMEOUT) == 0
    assert [line for line in pipe.read_until("member left") if line.startswith("opened")] == []

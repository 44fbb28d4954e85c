"""Output on a terminal: colours, width and Ctrl-C, and the cleanup after the output has been closed."""

import contextlib
import os
import pty
import re
import select
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeAlias

import pytest

from moot.cli.console import print_table
from moot.lab.cluster.client import find
from moot.lab.cluster.discovery import Phase, clusters_in, running_clusters
from tests.cli.commands import complete, moot
from tests.support.processes import MOOT, TIMEOUT, is_running, until

pytestmark = [pytest.mark.slow, pytest.mark.live]
GREEN = "\x1b[32m"


class Terminal:
    """One command on a terminal of its own; `screen` is all that it has printed."""

    def __init__(self, process: subprocess.Popen[bytes], fd: int) -> None:
        self.process = process
        self._fd = fd
        self.screen = ""

    def read_until(self, text: str) -> None:
        """Read until the text appears; fails the test after a timeout."""
        until(lambda: text in self._read(), f"{text!r} on the screen")

    def finish(self) -> int:
        """Read to the end, and return the exit code."""
        while self.process.poll() is None:
            self._read()
        self._read()
        return self.process.returncode

    def press(self, key: bytes) -> None:
        os.write(self._fd, key)

    def hang_up(self) -> None:
        """Close the terminal, as by closing its window."""
        with open(os.devnull) as nothing:
            os.dup2(nothing.fileno(), self._fd)  # the descriptor stays valid for its owner

    def _read(self) -> str:
        if select.select([self._fd], [], [], 0.1)[0]:
            with contextlib.suppress(OSError):  # EIO when the other side is closed
                self.screen += os.read(self._fd, 65536).decode()
        return self.screen


@contextlib.contextmanager
def on_terminal(*arguments: str, **environment: str) -> Iterator[Terminal]:
    """`moot` as the foreground job of a terminal that is 120 columns wide."""
    master, slave = pty.openpty()
    variables = {**os.environ, "TERM": "xterm-256color", "COLUMNS": "120", **environment}
    # Ctrl-C only sends a signal if this is the controlling terminal of a session
    command = ["setsid", "--ctty", "--wait", *MOOT, *arguments]
    with subprocess.Popen(command, stdin=slave, stdout=slave, stderr=slave, env=variables) as process:
        os.close(slave)
        try:
            yield Terminal(process, master)
        finally:
            process.kill()
            os.close(master)


COUNTS_INTERRUPTS = """
import signal, sys, time
signals = []
signal.signal(signal.SIGINT, lambda *_: signals.append(1))
print("counting", flush=True)
while not signals:
    time.sleep(0.05)
time.sleep(0.5)
sys.exit(40 + len(signals))
"""


def test_ctrl_c_reaches_the_command_of_a_cluster_once(own_state_folder: Path) -> None:
    command = ["cluster", "run", "1", "--", sys.executable, "-c", COUNTS_INTERRUPTS]
    with on_terminal(*command) as terminal:
        terminal.read_until("counting")
        terminal.press(b"\x03")
        assert terminal.finish() == 41
    assert clusters_in(Phase.ENDED) == ["moot"]


def test_ctrl_c_on_a_live_cluster_ends_all_agents_cleanly(own_state_folder: Path) -> None:
    with on_terminal("cluster", "up", "2", "--name", "t") as terminal:
        terminal.read_until("Ctrl-C ends the cluster")
        pids = [int(pid) for pid in re.findall(r"http://\S+ +(\d+)", terminal.screen)]
        assert len(set(pids)) == 2
        assert all(map(is_running, pids))
        with on_terminal("cluster", "views") as coloured:
            assert coloured.finish() == 0
            assert GREEN + "+" in coloured.screen
        with on_terminal("cluster", "views", NO_COLOR="1") as plain:
            assert plain.finish() == 0
            assert "All 2 running members agree." in plain.screen
            assert GREEN not in plain.screen
        terminal.press(b"\x03")
        assert terminal.finish() == 0
        assert "ending 2 members" in terminal.screen
    assert not any(map(is_running, pids))
    assert moot("cluster", "status").stdout.startswith("no cluster is running")


def test_output_fits_80_columns_and_operations_say_how_to_undo_them(own_state_folder: Path) -> None:
    assert moot("cluster", "up", "12", "--detach").returncode == 0

    def screen(*arguments: str) -> list[str]:
        with on_terminal(*arguments, COLUMNS="80") as terminal:
            assert terminal.finish() == 0
        return re.sub(r"\x1b\[\d*m|\r", "", terminal.screen).splitlines()

    assert screen("chaos", "kill", "3") == ["killed moot-3", "undo: moot chaos start 3"]
    assert screen("chaos", "cut", "1>2") == ["faults: cut moot-1>moot-2", "undo: moot chaos heal cut '1>2'"]
    for command in ("members", "view", "cluster status", "cluster views", "lab list"):
        lines = screen(*command.split())
        assert max(map(len, lines)) <= 80, command
        assert any(re.match(r"(12 )?moot-12|partition-heals", line) for line in lines), command


def test_a_terminal_shows_the_same_words_as_a_pipe(own_state_folder: Path) -> None:
    assert moot("cluster", "up", "5", "--detach").returncode == 0
    assert moot("chaos", "partition", "1,2,3", "4,5").returncode == 0

    def screen(*arguments: str) -> str:
        with on_terminal(*arguments, COLUMNS="30", NO_COLOR="1") as terminal:
            terminal.finish()
        return terminal.screen

    for output in (moot("why").stdout, screen("why")):
        faults = output.partition("Active faults:")[2].split()
        assert faults[:3] == ["partition", "moot-1,moot-2,moot-3", "moot-4,moot-5"]
    command = ("members", "--detailed", "--name", "1")
    piped = moot(*command)
    assert screen(*command).split() == (piped.stderr + piped.stdout).split()


def test_the_shell_completes_commands_options_and_names(own_state_folder: Path) -> None:
    assert moot("cluster", "up", "2", "--detach").returncode == 0
    assert complete("moot me") == ["members"]
    assert complete("moot members --det") == ["--detailed"]
    assert complete("moot cluster d") == ["down"]
    assert complete("moot chaos kill moot-") == ["moot-1", "moot-2"]
    assert complete("moot cluster logs moot-2") == ["moot-2"]
    assert complete("moot cluster status --name m") == ["moot"]
    assert complete("moot force-leave moot-1") == complete("moot query load --node moot-1") == ["moot-1.global"]
    assert complete("moot rtt m") == ["moot-1.global", "moot-2.global"]
    assert complete("moot rtt m", MOOT_ADDR="http://127.0.0.1:9") == []


# ---- cleanup without a reader


def close_terminal_after(text: str, *arguments: str) -> int:
    """Close a command's terminal once it has printed this text. Returns the exit code."""
    with on_terminal(*arguments) as terminal:
        terminal.read_until(text)
        terminal.hang_up()
        return terminal.process.wait(TIMEOUT)


def close_pipe_after(text: str, *arguments: str, interrupts: bool = False) -> int:
    """Close a command's output once it has printed this text, as `head` does. Returns the exit code."""
    with subprocess.Popen(
        [*MOOT, *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            assert process.stdout is not None
            assert any(text in line for line in process.stdout)
            if interrupts:
                process.send_signal(signal.SIGINT)
            process.stdout.close()
            return process.wait(TIMEOUT)
        finally:
            process.kill()


def interrupt_pipeline_after(text: str, *arguments: str) -> int:
    """Imitate Ctrl-C on `moot ... 2>&1 | tee`, which also ends the reader. Returns the exit code."""
    return close_pipe_after(text, *arguments, interrupts=True)


def without_reader(*arguments: str) -> int:
    """Run a command whose output is closed from the start. Returns the exit code."""
    read_end, write_end = os.pipe()
    os.close(read_end)
    with open(write_end) as closed:
        return subprocess.run([*MOOT, *arguments], stdout=closed, stderr=closed, timeout=TIMEOUT).returncode


Interruption: TypeAlias = Callable[..., int]
each_interruption = pytest.mark.parametrize(
    ("interrupt", "code"),
    [(close_terminal_after, 128 + signal.SIGHUP), (interrupt_pipeline_after, 128 + signal.SIGINT)],
    ids=["closed terminal", "broken pipe"],
)


@pytest.mark.parametrize(
    ("interrupt", "code"),
    [(close_terminal_after, 128 + signal.SIGHUP), (close_pipe_after, 128 + signal.SIGPIPE)],
    ids=["closed terminal", "closed pipe"],
)
def test_random_faults_are_undone_without_a_reader(
    interrupt: Interruption, code: int, own_state_folder: Path
) -> None:
    assert moot("cluster", "up", "3", "--detach").returncode == 0
    assert interrupt("kill", "chaos", "random", "--faults", "kill", "--every", "8s", "--for", "300s") == code
    assert all(agent.is_running for agent in find().status().agents)


def test_a_closed_pipe_ends_a_cluster_in_the_foreground_even_if_nothing_more_is_printed(
    own_state_folder: Path,
) -> None:
    assert close_pipe_after("Ctrl-C ends the cluster", "cluster", "up", "1") == 0
    assert clusters_in(Phase.RUNNING, Phase.DEAD) == []


@each_interruption
def test_an_interrupted_run_writes_its_report_without_a_reader(
    interrupt: Interruption, code: int, tmp_path: Path, own_state_folder: Path
) -> None:
    file = tmp_path / "long.toml"
    file.write_text('name = "long"\nsettle = "300s"\n[cluster]\nsize = 2\n')
    assert interrupt("observing", "lab", "run", str(file), "--report", str(tmp_path)) == code
    assert (tmp_path / "long-real-1.jsonl").exists()


@each_interruption
def test_a_command_and_its_cluster_end_without_a_reader(
    interrupt: Interruption, code: int, own_state_folder: Path
) -> None:
    assert interrupt("waiting", "cluster", "run", "1", "--", "sh", "-c", "echo waiting; exec sleep 600") == code
    assert running_clusters() == []


def test_a_search_saves_its_finding_without_a_reader(tmp_path: Path) -> None:
    file = tmp_path / "strict.toml"
    file.write_text(
        'name = "strict"\n[cluster]\nsize = 3\n[[step]]\ndo = "kill 3"\n'
        '[[expect]]\ncheck = "detection"\nwithin = "10ms"\n'
    )
    assert without_reader("lab", "shrink", str(file), "--jobs=1", f"--out={tmp_path}/small.toml") == 0
    assert without_reader("lab", "explore", str(file), "--jobs=1", "--seeds=1", f"--out={tmp_path}/found") == 1
    assert (tmp_path / "small-report/summary.md").exists()
    assert list(tmp_path.glob("found/*-report/summary.md"))


def test_commands_with_several_steps_finish_without_a_reader(own_state_folder: Path) -> None:
    assert without_reader("cluster", "run", "1", "--", "sh", "-c", "exit 7") == 7
    for name in "ab":
        assert moot("cluster", "up", "1", "--name", name, "--encrypt", "--detach").returncode == 0
    assert without_reader("keys", "rotate", "--address", "a-1") == 0
    assert without_reader("cluster", "down", "--all") == 0
    assert running_clusters() == []


def test_a_full_disk_is_reported_after_the_cleanup(own_state_folder: Path) -> None:
    assert moot("cluster", "up", "3", "--detach").returncode == 0
    before = find().status().agents
    command = [*MOOT, "chaos", "random", "--faults", "kill", "--every", "1s", "--for", "2s"]
    with open("/dev/full", "w") as full:
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, timeout=TIMEOUT)
    assert (done.returncode, done.stderr) == (1, "moot: No space left on device\n")
    after = find().status().agents
    assert all(agent.is_running for agent in after)
    assert {agent.pid for agent in after} != {agent.pid for agent in before}


def test_a_table_aligns_wide_characters(capsys):
    print_table(["Name", "Status"], [["東京-1", "alive"], ["e\N{COMBINING ACUTE ACCENT}", "left"]])
    assert capsys.readouterr().out == "Name    Status\n東京-1  alive\ne\N{COMBINING ACUTE ACCENT}       left\n"

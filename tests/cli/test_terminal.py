"""Output on a terminal: colours, width, Ctrl-C."""

import contextlib
import os
import pty
import re
import select
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from moot.lab.cluster.discovery import Phase, clusters_in
from tests.cli.commands import complete, moot
from tests.support.processes import MOOT, is_running, until

pytestmark = [pytest.mark.slow, pytest.mark.live]
GREEN = "\x1b[32m"


class Terminal:
    """One command on a terminal of its own; `screen` is all that it has printed."""

    def __init__(self, process: "subprocess.Popen[bytes]", fd: int) -> None:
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

"""The lesson in docs/guides/tutorial.md prints what the page shows."""

import re
import subprocess
from functools import partial
from pathlib import Path

import pytest

from moot.lab.cluster.client import find
from moot.lab.history.records import Command
from tests.cli.commands import moot
from tests.conftest import require_tool
from tests.support.processes import TIMEOUT, until, within

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder")]
PAGE = Path(__file__).parents[3] / "docs" / "guides" / "tutorial.md"
COMMAND = re.compile(r"^\$ (.*)\n((?:(?!```|\$ ).*\n)*)", re.MULTILINE)
PAGE_NETWORK = "127.77.0."


def matches(shown: str, printed: str) -> bool:
    """An ellipsis on the page stands for any lines, and times may differ."""
    pattern = re.escape(shown.strip()).replace("…", ".*").replace(re.escape("0.2 s"), r"[\d.]+ s")
    return re.fullmatch(pattern, printed.strip(), re.DOTALL) is not None


class Shell:
    """Runs the page's commands at the addresses that the cluster really has."""

    def __init__(self) -> None:
        self.functions = ""
        self.network = PAGE_NETWORK
        self.printed = ""

    def prints(self, command: str, shown: str) -> bool:
        script = f"{self.functions}\n{command}".replace(PAGE_NETWORK, self.network)
        done = subprocess.run(["bash", "-c", script], stdout=subprocess.PIPE, text=True, timeout=TIMEOUT, check=False)
        self.printed = done.stdout.replace(self.network, PAGE_NETWORK)
        return matches(shown, self.printed)


def test_the_lesson_prints_what_the_page_shows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_tool("curl", "Debian's package curl")
    require_tool("jq", "Debian's package jq")
    monkeypatch.chdir(tmp_path)
    shell = Shell()
    requests = 0
    for command, shown in COMMAND.findall(PAGE.read_text()):
        if command.startswith("members()"):
            shell.functions = command
        elif re.search("PUT|chaos|cluster (up|down|save)", command):
            assert shell.prints(command, shown), f"{command}\n{shell.printed}"
        else:  # the command only reads, so it can wait for the gossip
            assert within(TIMEOUT, partial(shell.prints, command, shown)), f"{command}\n{shell.printed}"
        if "cluster up" in command:
            shell.network = find().status().agents[0].host.removesuffix("1")
        if "PUT" in command:
            requests += 1
            until(partial(has_recorded, requests), "the record of the request")
    assert moot("lab", "run", "--sim", "lesson.toml").returncode == 0


def has_recorded(requests: int) -> bool:
    return sum(command.is_direct for command in find().history().of(Command)) == requests

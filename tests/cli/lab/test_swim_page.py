"""The pool does what docs/guides/swim.md says, and the traces and sweeps in the documentation are up to date."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from moot.lab.cluster.client import find
from tests.cli.commands import moot
from tests.cli.test_terminal import on_terminal
from tests.support.agents import do, reach
from tests.support.processes import until

pytestmark = [pytest.mark.slow, pytest.mark.live]
DOCS = Path(__file__).parents[3] / "docs"
SIMULATED = re.compile(r"^\$ moot (lab (trace|sweep|new) .*)\n((?:(?!```|\$ ).*\n)*)", re.MULTILINE)
"""Commands whose output is always the same, and their output on the page."""


@pytest.mark.parametrize("name", ["guides/swim.md", "reference/scenarios.md"])
def test_simulated_runs_print_what_the_page_shows(
    name: str, request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    page = DOCS / name

    def renewed(found: re.Match[str]) -> str:
        command = found[1].split()
        if found[3].startswith("…"):  # the page shows only a sweep's closing table
            _, _, table = moot(*command).stdout.partition("\n\n")
            return f"$ moot {found[1]}\n…\n{table}"
        if found[2] != "trace":
            return f"$ moot {found[1]}\n{moot(*command).stdout}"
        with on_terminal(*command, COLUMNS="80") as terminal:
            assert terminal.finish() == 0
        return f"$ moot {found[1]}\n" + terminal.screen.replace("\r", "")

    text = SIMULATED.sub(renewed, page.read_text())
    if request.config.getoption("--rewrite"):
        page.write_text(text)
    assert text == page.read_text(), "run `make docs`, then read the page again"


def test_the_pool_does_what_the_lesson_says(own_state_folder: Path) -> None:
    def events() -> list[str]:
        lines = moot("events", "--since", "start", "--no-follow", "--member", "moot-3", "--json").stdout.splitlines()
        return [json.loads(line)["kind"] for line in lines]

    for command in re.findall(r"^\$ (moot (?:c|leave).*)", (DOCS / "guides" / "swim.md").read_text(), re.MULTILINE):
        if command == "moot chaos pause 3; sleep 4; moot chaos resume 3":  # the right pause depends on luck and load
            do(find(), "pause 3")
            until(lambda: events().count("suspected") == 2, "the suspicion")
            do(find(), "resume 3")
            until(lambda: events()[-1] != "suspected", "the end of the suspicion")
            continue
        subprocess.run(command.replace("--open", "--detach"), shell=True, check=True, stdout=subprocess.DEVNULL)
        if command == "moot chaos pause 3":
            reach(find(), "3 failed")
    alive = dict.fromkeys(["moot-1", "moot-2", "moot-3", "moot-6"], "alive")
    until(lambda: find().status().views["moot-1"] == alive | {"moot-4": "failed", "moot-5": "left"}, "the last view")
    assert events() == ["joined", "suspected", "failed", "joined", "flapped", "suspected", "refuted"]

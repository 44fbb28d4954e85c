"""Results say what has happened."""

from xml.etree import ElementTree

import pytest

from moot.lab.runs import scenario_file
from moot.lab.runs.simulated import run
from moot.lab.world.epochs import Epochs
from moot.lab.world.world import World
from tests.cli.commands import moot


@pytest.mark.parametrize(
    ("operation", "text"),
    [("kill 3", "was killed"), ("restart 3", "was stopped for a restart"), ("move 3", "was stopped for a move")],
)
def test_only_a_kill_is_called_a_kill(operation, text):
    history = run(scenario_file.load(f'name = "s"\nstep = [{{ at = 5, do = "{operation}" }}]'), 1).history
    assert Epochs(World.of(history)).all[1].disturbance.text == f"moot-3 {text}"


def test_the_cases_in_junit_share_the_length_of_the_run(tmp_path):
    (tmp_path / "s.toml").write_text('name = "s"\nsettle = "40s"')
    moot("lab", "run", str(tmp_path / "s.toml"), "--sim", "--report", str(tmp_path / "out"))
    root = ElementTree.parse(tmp_path / "out" / "junit.xml").getroot()
    assert 40 <= float(root.get("time")) < 45
    assert sum(float(case.get("time")) for case in root.iter("testcase")) == pytest.approx(float(root[0].get("time")))

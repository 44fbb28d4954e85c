"""The default checks pass a correct service of each design, and fail it once a bug is planted."""

import platform
import shutil
from pathlib import Path

import pytest

from moot.lab.checks.results import RunOutcome, Trial
from moot.lab.checks.verdicts import Outcome
from moot.lab.history.records import Overload
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.real import RunOptions, run_on_agents
from moot.lab.runs.scenario_file import load
from moot.lab.search.cases import examine

pytestmark = [
    pytest.mark.slow,
    pytest.mark.live,
    pytest.mark.usefixtures("user_namespaces", "own_state_folder"),
    pytest.mark.skipif(platform.machine() != "x86_64" or not shutil.which("cc"), reason="needs the faster clock"),
]
ATTEMPTS = 5
"""A stall of the machine can leave either run undecided."""
HERE = Path(__file__).parent
SCENARIO = """
name = "default-checks"
cluster = {{ size = 4, program = "{recipe}" }}
step = [{{ at = "13s", do = "{operation}" }}]
settle = "20s"
expect = [{{ check = "convergence", off = true }}]  # its deadline would take long to miss
"""


def trial(folder: Path, service: str, bug: str, operation: str) -> Trial:
    recipe = folder / f"{service}-{bug or 'correct'}.toml"
    text = (HERE / f"{service}.toml").read_text().replace("$here", str(HERE))
    recipe.write_text(f'environment.PLANTED_BUG = "{bug}"\n{text}')
    return Trial(load(SCENARIO.format(recipe=recipe, operation=operation)), 1)


@pytest.mark.parametrize(
    ("service", "bug", "operation", "check"),
    [
        ("swim", "echoes", "kill 3", "traffic-settles"),
        ("counters", "equal-is-fresh", "kill 3", "detection"),
        ("lease", "never-steps-down", "partition leader", "at-most"),
    ],
)
def test_only_the_planted_bug_fails(tmp_path: Path, service: str, bug: str, operation: str, check: str) -> None:
    trials = [trial(tmp_path, service, "", operation), trial(tmp_path, service, bug, operation)]
    for _ in range(ATTEMPTS):
        correct, buggy = run_on_agents(trials, 2, print, RunOptions(speed=5))
        assert correct.outcome is not RunOutcome.FAILED, correct.verdicts
        is_caught = any(each.check == check and verdict.outcome is Outcome.FAILED for each, verdict in buggy.verdicts)
        if is_caught and correct.outcome is RunOutcome.PASSED:
            return
        if not (correct.history.of(Overload) or buggy.history.of(Overload)):
            break
    pytest.fail(f"the correct service: {headline_of(correct)}; with the bug: {headline_of(buggy)}")


def test_a_search_moves_no_member_of_a_fixed_list() -> None:
    assert "move" in examine(str(HERE / "swim.toml")).kinds
    assert "move" not in examine(str(HERE / "lease.toml")).kinds

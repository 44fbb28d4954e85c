"""Recorded runs of real programs, planted bugs and correct services keep their verdicts.

`verdicts.json` has, for each history, the checks that pass and the symptoms of those that fail. After an
intended change, run this file with `--rewrite`, and explain each difference in the commit.
"""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from moot.lab.checks.judge import judge
from moot.lab.checks.registry import CHECKERS
from moot.lab.checks.verdicts import Outcome
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.language.spec import build_spec
from moot.lab.runs.library import history_of
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.world.world import World

CORPUS = Path(__file__).parents[2] / "fixtures" / "lab" / "corpus"
VERDICTS = CORPUS / "verdicts.json"
WITHIN = {"convergence": 30.0, "detection": 30.0, "left-stays-left": 20.0, "prune-removes-dead": 60.0}
"""The runs ended soon after the limits of their scenarios, which are tighter than the defaults."""


def verdicts_of(file: Path) -> dict[str, str]:
    history = history_of(file)
    time_factor = World.of(history).time_factor
    expects = [
        Expect(check=name, parameters={"within": WITHIN[name] * time_factor} if name in WITHIN else {})
        for name in CHECKERS
    ]
    # any recipe without checks of its own will do, because the history has the time factor
    scenario = Scenario(name=file.stem, cluster=build_spec(program="etcd"))
    found: dict[str, str] = {"default checks": judge(scenario, history, checks_of_recipes).outcome}
    for expect, verdict in judge(replace(scenario, expects=tuple(expects)), history, checks_of_recipes).verdicts:
        if verdict.outcome in (Outcome.PASSED, Outcome.FAILED):
            symptoms = sorted({piece.symptom.name for piece in verdict.evidence if piece.symptom})
            found[expect.check] = " ".join([verdict.outcome, *symptoms])
    return found


@pytest.mark.parametrize("file", sorted(CORPUS.glob("*.jsonl")), ids=lambda file: file.stem)
def test_a_recorded_run_keeps_its_verdicts(file: Path, request: pytest.FixtureRequest) -> None:
    recorded = json.loads(VERDICTS.read_text())
    if request.config.getoption("--rewrite"):
        recorded[file.stem] = verdicts_of(file)
        VERDICTS.write_text(json.dumps(recorded, indent=2, sort_keys=True) + "\n")
    assert verdicts_of(file) == recorded[file.stem]

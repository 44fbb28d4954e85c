"""Prints all that the judge says about many runs, so that `diff` can compare two commits.

    python -m tests.support.verdict_texts [--runbooks N] [--cases N] [HISTORY...]

It plays generated runbooks and cases in the simulator, and judges each history file with all checks. Each line begins
with the name of its run. docs/background/lab-design.md has the whole procedure.
"""

import argparse
import sys
from collections.abc import Iterator
from pathlib import Path

from moot.lab.checks.judge import judge
from moot.lab.checks.registry import CHECKERS
from moot.lab.checks.results import Result, Trial
from moot.lab.history import history as histories
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.language.spec import build_spec
from moot.lab.runs.library import history_of
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.runs.simulated import run_trial
from moot.lab.runs.timeline import timeline_of
from moot.lab.search.cases import Target, generate
from tests.support.runbooks import generate_runbook


def texts_of(result: Result) -> Iterator[str]:
    """Yield the outcome, each verdict with its remarks and evidence, and the rows of the timeline."""
    yield f"outcome: {result.outcome}"
    yield from (f"note: {note}" for note in (result.error, result.unchecked_end) if note)
    for expect, verdict in result.verdicts:
        yield f"{expect.name}: {verdict.outcome}: {verdict.in_full}"
        yield from (f"{expect.name}: evidence: {piece.text}" for piece in verdict.evidence)
    yield from (f"timeline: {row.when} {row.text}" for row in timeline_of(result.history))


def played(scenario: Scenario) -> Iterator[str]:
    """Yield the texts of a simulated run, and those that only its saved history has, whose times are rounded."""
    result = run_trial(Trial(scenario, 1))
    texts = list(texts_of(result))
    yield from (f"digest: {result.digest}", *texts)
    if not result.error:
        saved = texts_of(judge(scenario, histories.load(result.history.dump()), checks_of_recipes))
        yield from (f"only if saved: {text}" for text in saved if text not in texts)


def judged(file: Path) -> Iterator[str]:
    # any recipe without checks of its own will do, because the history has the time factor
    expects = tuple(Expect(check=name) for name in CHECKERS)
    scenario = Scenario(name=file.stem, cluster=build_spec(program="etcd"), expects=expects)
    return texts_of(judge(scenario, history_of(file), checks_of_recipes))


def lines(runbooks: int, cases: int, files: list[Path]) -> Iterator[str]:
    for runbook in map(generate_runbook, range(1, runbooks + 1)):
        yield str(runbook)
        yield from (f"{runbook.name} {line}" for line in played(runbook.scenario()))
    for seed in range(1, cases + 1):
        yield from (f"case-{seed} {line}" for line in played(generate(Target(), seed)))
    for file in files:
        yield from (f"{file.stem} {line}" for line in judged(file))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runbooks", type=int, default=300)
    parser.add_argument("--cases", type=int, default=100)
    parser.add_argument("files", metavar="HISTORY", type=Path, nargs="*")
    sys.stdout.writelines(f"{line}\n" for line in lines(**vars(parser.parse_args())))

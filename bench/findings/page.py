"""Writes docs/background/findings.md. Which program shows which symptom, and how often, is computed from the runs."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from bench.findings.plan import Job
from bench.findings.reports import TITLES
from bench.findings.runner import summary_of
from bench.findings.symptoms import FINDINGS, SYMPTOMS, Finding, Symptom
from moot.lab.checks.results import Result, RunOutcome
from moot.lab.checks.verdicts import Outcome
from moot.lab.programs.catalog import look_up
from moot.lab.runs import library

INTRODUCTION: Final = """\
# Findings in real programs

moot has seen these problems in unchanged programs. Each comes with its smallest case, and a command that repeats
it once the program is installed. The folder `examples` is in a checkout of moot. Add `--report report` for a page
that replays the run. Other versions may behave differently, and a published issue with a similar symptom need not
have the same cause."""
RESULTS: Final = """\
A run fails if the program exceeds a limit that the scenario sets. Its authors may never have guaranteed that limit.
`moot lab show NAME` prints a scenario's steps and checks. It is skipped if the recipe lacks one of its operations."""
METHOD: Final = """\
## How the runs were made

- All members ran on one machine, in network namespaces. A few runs cannot show that a rare failure never happens.
- The scenarios were written for moot, and several of them test problems that moot was built to avoid. The table is
  not a ranking.
- moot and Serf use the scenario's timing profile, which is `local` by default. That profile repeats gossip less often
  than `lan`, so members miss more of it. The other programs use their own timing and the settings of their
  [recipes](../reference/recipes.md). A recipe's `time_factor` stretches all steps and limits; Nomad's timing is that
  of a WAN.
- The recipes give a restarted member addresses to join. In `snapshot-in-outage`, only moot and Serf depend on their
  snapshots.
- Alertmanager picks a new name at each start, so `replaced-pod` causes no name conflict there.
- Checkers that need something that a program does not reveal are left out.

`make findings` writes this page, so do not edit it. It needs all the programs on `PATH`, and stops after an hour.
The folder `findings/` keeps each run's report, and a second call performs only missing or outdated runs."""


class Cell(NamedTuple):
    """The runs of one scenario on one program. There are none if the scenario was skipped."""

    job: Job
    results: Sequence[Result]

    def share(self, count: int) -> str:
        return f"{count} of {len(self.results)}"

    @property
    def program(self) -> str:
        return f"{self.job.program.title} {self.job.version}"

    @property
    def scenario_link(self) -> str:
        name = self.job.scenario.name
        return f"[{name}](../../{self.job.file or f'lab/runs/scenarios/{name}.toml'})"

    def outcomes(self) -> Counter[RunOutcome]:
        return Counter(result.outcome for result in self.results)

    def symptoms(self) -> Counter[Symptom]:
        """The symptoms that occurred, each with its number of runs."""
        return Counter(symptom for symptom in SYMPTOMS for result in self.results if symptom.is_shown_by(result))


class Sighting(NamedTuple):
    """A symptom that some runs of a cell show."""

    symptom: Symptom
    cell: Cell
    runs: int


def load_cell(jobs: Sequence[Job]) -> Cell:
    """Load the finished runs of one scenario on one program, and judge them with the current checkers."""
    first = jobs[0]
    summary = summary_of(first)
    if summary is not None and summary.is_skipped:
        return Cell(first, [])
    return Cell(first, [library.judge_file(next(job.folder.glob("*.jsonl"))) for job in jobs])


def render(cells: Sequence[Cell]) -> str:
    """The page. `cells` has all programs for the first scenario, then for the second one, and so on."""
    sightings = [Sighting(symptom, cell, runs) for cell in cells for symptom, runs in cell.symptoms().items()]
    found = {
        finding: seen
        for finding in FINDINGS
        if (seen := [each for symptom in finding.symptoms for each in sightings if each.symptom == symptom])
    }
    blocks = [INTRODUCTION]
    if found:
        blocks.append(_table(["finding", "seen in"], [_overview_row(*each) for each in found.items()]))
        blocks += [_section(*each) for each in found.items()]
    if others := [line for cell in cells if not cell.symptoms() for line in _violations(cell)]:
        blocks += ["## Other failures", "\n".join(others)]
    blocks += ["## All results", RESULTS, _result_table([cell for cell in cells if not cell.job.file])]
    return "\n\n".join([*blocks, METHOD]) + "\n"


def _table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---" for _ in head], *rows))


def _overview_row(finding: Finding, sightings: Sequence[Sighting]) -> list[str]:
    anchor = finding.title.lower().replace(" ", "-")
    return [f"[{finding.title}](#{anchor})", ", ".join(sorted({each.cell.program for each in sightings}))]


def _section(finding: Finding, sightings: Sequence[Sighting]) -> str:
    smallest = [each.cell.job for each in sightings if each.symptom == sightings[0].symptom]
    quickest = min(smallest, key=lambda job: job.seconds)
    rows = [
        [symptom.text, cell.scenario_link, cell.program, cell.share(runs), _published(symptom, cell)]
        for symptom, cell, runs in sightings
    ]
    return "\n\n".join(
        [
            f"## {finding.title}",
            finding.case,
            f"```sh\nmoot {' '.join(quickest.arguments)}\n```",
            _table(["symptom", "scenario", "program", "runs", "similar report"], rows),
        ]
    )


def _published(symptom: Symptom, cell: Cell) -> str:
    return ", ".join(
        f"[{TITLES[problem.link]}]({problem.link})"
        for problem in look_up(cell.job.program.name).published_problems
        if (problem.scenario, problem.check) == (symptom.scenario, symptom.check)
    )


def _violations(cell: Cell) -> list[str]:
    """A line for each check that failed."""
    summaries = {
        expect.name: verdict.summary
        for result in cell.results
        for expect, verdict in result.verdicts
        if verdict.outcome is Outcome.FAILED
    }
    return [
        f"- {cell.scenario_link} on {cell.program}: {summary} (`{check}`)." for check, summary in summaries.items()
    ]


def _result_table(cells: Sequence[Cell]) -> str:
    rows: dict[str, list[str]] = {}
    for cell in cells:
        rows.setdefault(cell.job.scenario.name, [cell.scenario_link]).append(_results(cell))
    return _table(["scenario", *dict.fromkeys(cell.program for cell in cells)], rows.values())


def _results(cell: Cell) -> str:
    parts = [
        f"**{count} failed**" if outcome is RunOutcome.FAILED else f"{count} {outcome}"
        for outcome, count in sorted(cell.outcomes().items())
    ]
    return ", ".join(parts) or RunOutcome.SKIPPED

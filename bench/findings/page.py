"""Writes docs/findings.md. Every statement about a program is computed from the runs."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from bench.findings.plan import Job
from bench.findings.runner import summary_of
from bench.findings.symptoms import SYMPTOMS, Symptom
from moot.lab.checks.verdicts import Outcome, Verdict
from moot.lab.programs.known_problems import known_problems
from moot.lab.runs import library
from moot.lab.runs.results import Result

INTRODUCTION: Final = """\
# Findings in real programs

This page shows what happened when [built-in scenarios](lab.md) ran on real programs. `make findings` writes it, so do
not edit it. To repeat a run and get a page that replays it, install the program, and run, for example:

```sh
moot lab run servers-return --program consul --report report
```"""
VERDICTS: Final = """\
Each cell counts runs. `violated` means that a program missed a bound that the scenario sets, which need not be a
promise of that program. `moot lab show NAME` prints a scenario's steps and bounds."""
PUBLISHED: Final = """\
These runs show a symptom that a published report describes. The same symptom is not proof of the same cause, and
other versions may behave differently."""
METHOD: Final = """\
## How the runs were made

- All members ran on one machine, in network namespaces. A few runs cannot show that a rare failure never happens.
- The scenarios were written for moot, and several of them test problems that moot was built to avoid. The table is
  not a ranking.
- moot and Serf use the scenario's timing profile, which is `local` by default. That profile repeats gossip less often
  than `lan`, so members miss more of it. The other programs use their own timing and the settings of their
  [recipes](recipes.md). A recipe's `pace` stretches all steps and bounds; Nomad's timing is that of a WAN.
- The recipes give a restarted member addresses to join. In `snapshot-in-outage`, only moot and Serf depend on their
  snapshots.
- Alertmanager picks a new name at each start, so `replaced-pod` causes no name conflict there.
- Checkers that need something that a program does not reveal are left out.

`make findings` needs all the programs on `PATH`, and stops after an hour. The folder `findings/` keeps each run's
report. A second call performs only the runs that are missing, or whose scenario, recipe or version has changed."""


class Cell(NamedTuple):
    """The runs of one scenario on one program. If there are none, `refusal` says why the program cannot run it."""

    job: Job
    results: Sequence[Result]
    refusal: str = ""

    def share(self, count: int) -> str:
        return f"{count} of {len(self.results)}"

    @property
    def program(self) -> str:
        return f"{self.job.program.title} {self.job.version}"

    @property
    def title(self) -> str:
        return f"{self.job.scenario.name} on {self.job.program.title}"

    @property
    def anchor(self) -> str:
        return "#" + self.title.lower().replace(" ", "-")

    def verdicts(self, outcome: Outcome) -> dict[str, list[Verdict]]:
        """The verdicts with an outcome, by checker. Each run contributes at most one per checker."""
        found: dict[str, list[Verdict]] = {}
        for result in self.results:
            matching = {expect.name: verdict for expect, verdict in result.verdicts if verdict.outcome is outcome}
            for check, verdict in matching.items():
                found.setdefault(check, []).append(verdict)
        return found

    def symptoms(self) -> dict[Symptom, int]:
        """The symptoms that occurred, each with its number of runs."""
        return Counter(symptom for symptom in SYMPTOMS for result in self.results if symptom.is_shown_by(result))


def load_cell(jobs: Sequence[Job]) -> Cell:
    """Load the finished runs of one scenario on one program, and judge them with the current checkers."""
    first = jobs[0]
    summary = summary_of(first)
    if summary is not None and summary.is_skipped:
        return Cell(first, [], summary.reason)
    return Cell(first, [library.judge_file(next(job.folder.glob("*.jsonl"))) for job in jobs])


def render(cells: Sequence[Cell]) -> str:
    """The page. `cells` has all programs for the first scenario, then for the second one, and so on."""
    blocks = [INTRODUCTION, "## Verdicts", VERDICTS, _verdict_table([cell for cell in cells if not cell.job.file])]
    if refusals := [f"- {cell.title}: {cell.refusal}." for cell in cells if cell.refusal]:
        blocks += ["These combinations cannot run:", "\n".join(refusals)]
    if examples := [_example_row(cell) for cell in cells if cell.job.file]:
        blocks += ["These scenarios were written for one program:", _table(["scenario", "program", "runs"], examples)]
    if published := [row for cell in cells for row in _published_rows(cell)]:
        blocks += ["## Published bugs", PUBLISHED, _table(["symptom", "program", "runs", "report"], published)]
    if violated := [cell for cell in cells if cell.verdicts(Outcome.VIOLATED)]:
        blocks += ["## Violations", "The evidence is from the first run that violated each checker."]
        blocks += [_violation(cell) for cell in violated]
    return "\n\n".join([*blocks, METHOD]) + "\n"


def _table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---" for _ in head], *rows))


def _verdict_table(cells: Sequence[Cell]) -> str:
    rows: dict[str, list[str]] = {}
    for cell in cells:
        name = cell.job.scenario.name
        rows.setdefault(name, [f"[{name}](../lab/runs/scenarios/{name}.toml)"]).append(_outcomes(cell))
    return _table(["scenario", *dict.fromkeys(cell.program for cell in cells)], rows.values())


def _example_row(cell: Cell) -> list[str]:
    return [f"[{cell.job.scenario.name}](../{cell.job.file})", cell.program, _outcomes(cell)]


def _outcomes(cell: Cell) -> str:
    if cell.refusal:
        return "cannot run"
    counts = Counter(result.outcome for result in cell.results)
    parts = []
    if violations := counts.pop(Outcome.VIOLATED, 0):
        parts.append(f"[**violated**]({cell.anchor}) {cell.share(violations)}")
    parts += [f"{outcome} {cell.share(count)}" for outcome, count in sorted(counts.items())]
    return ", ".join(parts)


def _published_rows(cell: Cell) -> list[list[str]]:
    return [
        [symptom.text, f"[{cell.program}]({cell.anchor})", cell.share(count), _report_link(problem.link)]
        for symptom, count in cell.symptoms().items()
        for problem in known_problems(cell.job.program.name)
        if (problem.scenario, problem.check) == (symptom.scenario, symptom.check)
    ]


def _report_link(url: str) -> str:
    owner, repository, _, number = url.split("/")[-4:]
    return f"[{owner}/{repository}#{number}]({url})"


def _violation(cell: Cell) -> str:
    blocks = [f"### {cell.title}"]
    blocks += [f"{symptom.text}: {cell.share(count)} runs." for symptom, count in cell.symptoms().items()]
    lines = []
    for check, verdicts in cell.verdicts(Outcome.VIOLATED).items():
        first = verdicts[0]
        evidence = f" At {first.evidence[0].at:.0f} s: {first.evidence[0].text}." if first.evidence else ""
        lines.append(f"- `{check}`, {cell.share(len(verdicts))} runs: {first.summary}.{evidence}")
    blocks += ["\n".join(lines), f"```sh\nmoot {' '.join(cell.job.arguments)}\n```"]
    return "\n\n".join(blocks)

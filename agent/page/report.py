"""Lab reports: a page for each run, an index, and JUnit XML for CI."""

import inspect
import shlex
from collections.abc import Sequence
from html import escape
from pathlib import Path
from typing import Final

from moot.agent.lab.checkers import CHECKERS
from moot.agent.lab.library import run_names
from moot.agent.lab.processes import TaskResult
from moot.agent.lab.simulation import Result
from moot.agent.lab.verdicts import Verdict, took
from moot.agent.page.bundle import one_file
from moot.agent.page.junit import junit
from moot.agent.page.recorded import log_lines
from moot.agent.scenario import Expect, dump
from moot.gossip.errors import ConfigError
from moot.gossip.text import printable

EVIDENCE_MAX: Final = 5
TABLE: Final = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Runs · moot</title>
<h1>{title}</h1>
<table border="1" cellpadding="6">
<tr><th>Run<th>Result<th>Not as expected
{rows}
</table>
"""


def write_report(runs: Sequence[TaskResult], directory: Path) -> Path:
    """Write a report into a folder, which is created if missing; returns the page to open. Raises ConfigError."""
    names = run_names((ran.task.scenario.name, ran.task.driver, ran.task.seed) for ran in runs)
    replays = [_replay(ran, directory / f"{name}.toml") for ran, name in zip(runs, names, strict=True)]
    try:
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "junit.xml").write_bytes(junit(runs, replays))
        for ran, name, replay in zip(runs, names, replays, strict=True):
            _write(directory / f"{name}.toml", dump(ran.task.scenario))
            if ran.result is not None:
                lines = list(ran.result.history.dump())
                _write(directory / f"{name}.jsonl", "".join(f"{line}\n" for line in lines))
                logs = log_lines(ran.result.history.began, ran.logs)
                title = printable(ran.task.scenario.name)
                _write(directory / f"{name}.html", one_file([*lines, *logs], title, _verdicts(ran.result, replay)))
        if len(runs) == 1 and runs[0].result is not None:
            return directory / f"{names[0]}.html"
        _write(directory / "index.html", _table(runs, names))
    except OSError as error:
        raise ConfigError(f"the report cannot be written: {error.filename}: {error.strerror}") from None
    return directory / "index.html"


def _write(path: Path, text: str) -> None:
    path.write_text(text, encoding="utf-8", errors="backslashreplace")


def _replay(ran: TaskResult, scenario: Path) -> str:
    """The command that plays a run again."""
    words = ["moot", "lab", "run", str(scenario), "--seed", str(ran.task.seed)]
    return shlex.join([*words, "--sim"] if ran.task.driver == "simulator" else words)


def _verdicts(result: Result, replay: str) -> str:
    """The verdicts of a run as HTML. Each piece of evidence links to its moment in the timeline."""
    judged = sorted(result.verdicts, key=lambda each: _as_expected(result, *each))
    return f"""<section id="verdicts" aria-labelledby="verdicts-title">
<h1 id="verdicts-title">{"As expected" if result.as_expected else "Not as expected"}</h1>
<p>{_text(result.scenario.story)}</p>
<ul>{"".join(_verdict(result, *each) for each in judged)}</ul>
<p><small>To play it again: <code>{_text(replay)}</code></small></p>
</section>"""


def _verdict(result: Result, expect: Expect, verdict: Verdict) -> str:
    bounds = ", ".join(f"{name} {value}" for name, value in expect.bounds.items())
    asked = (inspect.getdoc(CHECKERS[expect.check]) or "").partition("\n\n")[0]
    summary = _text(verdict.summary)
    expected = result.expected(expect)
    note = "" if expected == "holds" else f" Expected: {expected or 'anything'}."
    mark = "" if _as_expected(result, expect, verdict) else ' class="wrong"'
    evidence = [
        f'<li><a href="#t={each.at:.3f}">{took(each.at)}</a> {_text(each.text)}</li>'
        for each in verdict.evidence[:EVIDENCE_MAX]
    ]
    more = max(verdict.evidence_count, len(verdict.evidence)) - len(evidence)
    if more > 0:
        evidence.append(f"<li>and {more} more</li>")
    return (
        f'<li title="{_text(asked)}"><b{mark}>{expect.check}: {verdict.outcome.value}</b> '
        f"<small>{bounds}</small><p>{summary[:1].upper()}{summary[1:]}.{note}</p><ul>{''.join(evidence)}</ul></li>"
    )


def _as_expected(result: Result, expect: Expect, verdict: Verdict) -> bool:
    return result.expected(expect) in ("", verdict.outcome.value)


def _table(runs: Sequence[TaskResult], names: Sequence[str]) -> str:
    rows = []
    for ran, name in zip(runs, names, strict=True):
        if ran.result is None:
            rows.append(f"<tr><td>{_text(str(ran.task))}<td>could not be run<td>{_text(ran.error)}")
            continue
        wrong = [
            f"{expect.check}: {verdict.outcome.value}"
            for expect, verdict in ran.result.verdicts
            if not _as_expected(ran.result, expect, verdict)
        ]
        result = "as expected" if ran.result.as_expected else "not as expected"
        rows.append(f'<tr><td><a href="{name}.html">{_text(str(ran.task))}</a><td>{result}<td>{", ".join(wrong)}')
    good = sum(ran.exit_code == 0 for ran in runs)
    return TABLE.format(title=f"{good} of {len(runs)} runs as expected", rows="\n".join(rows))


def _text(words: str) -> str:
    return escape(printable(" ".join(words.split())))

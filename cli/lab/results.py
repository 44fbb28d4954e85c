"""Prints the results of runs, as text or JSON."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from math import isfinite
from pathlib import Path
from typing import Any

import click
from msgspec.structs import asdict

from moot.cli.console import echo, print_json, print_wrapped
from moot.common import text
from moot.common.errors import ConfigError
from moot.lab.checks.results import Result, RunOutcome, exit_code
from moot.lab.checks.verdicts import Evidence, Outcome
from moot.lab.history.history import History
from moot.lab.report.redaction import Redaction
from moot.lab.report.report import write_report
from moot.lab.report.unfinished import mark_unfinished
from moot.lab.runs.headlines import (
    early_end_of_failure,
    evidence_lines,
    format_tally,
    headline_of,
    not_waited_for,
    other_checks,
    outcome_of_check,
    tally,
)
from moot.lab.runs.requests import never_succeeded, sent_requests, unproven_passes
from moot.lab.runs.timeline import timeline_of

EVIDENCE_MAX = 5
TIMELINE_MAX = 30
COLOURS = {
    RunOutcome.PASSED: "green",
    RunOutcome.SKIPPED: None,
    RunOutcome.FAILED_AS_EXPECTED: "yellow",
    RunOutcome.INCONCLUSIVE: "yellow",
    RunOutcome.FAILED: "red",
}


def print_result(result: Result, *, is_first: bool, is_only: bool, verbose: bool) -> None:
    """Print a run's outcome, and below it the reasons and the timeline."""
    headline = headline_of(result)
    if not is_first:
        click.echo()
    click.echo(f"{click.style(headline.outcome.upper(), fg=COLOURS[headline.outcome])} {text.printable(str(result))}")
    if not (verbose and headline.outcome is RunOutcome.PASSED):  # the details name the passed checks
        print_wrapped("  ", text.printable(headline.reason))
    if headline.outcome is RunOutcome.INCONCLUSIVE:
        _print_rest_of_error(result)
    if headline.link:
        echo(f"  a similar symptom is reported in {headline.link}")
    for failed in never_succeeded(sent_requests(result.history)):
        echo(f"  {failed}")
    if verbose:
        _print_details(result)
    else:
        for line in other_checks(result):
            print_wrapped("  ", text.printable(line))
    if is_only or verbose:
        _print_timeline(result.history, verbose=verbose)


def _print_timeline(history: History, *, verbose: bool) -> None:
    lines = [(row.when, "" if row.is_heading else "  ", row.text) for row in timeline_of(history)]
    if not lines:
        return
    if not verbose and len(lines) > TIMELINE_MAX + 1:
        kept = TIMELINE_MAX // 2
        lines[kept:-kept] = [("...", "", f"{len(lines) - 2 * kept} more rows; --verbose shows them")]
    width = max(len(when) for when, _, _ in lines)
    click.echo()
    for when, indent, line in lines:
        print_wrapped(f"  {when:>{width}}  {indent}", text.printable(line))


def _print_rest_of_error(result: Result) -> None:
    """The headline has the first line. The others can be the command and the log of a member that did not start."""
    if lines := result.error.splitlines()[1:]:
        with suppress(ConfigError):  # without the recipe, its secrets cannot be found in a log
            redaction = Redaction(result.scenario)
            for line in lines:
                echo(redaction.hide(line))


def _print_details(result: Result) -> None:
    lines = list(_details(result))
    width = max((len(label) for label, _, _ in lines), default=0)
    for label, colour, detail in lines:
        print_wrapped(f"  {click.style(label.ljust(width), fg=colour)}  ", text.printable(detail))


def _details(result: Result) -> Iterator[tuple[str, str | None, str]]:
    """The label, its colour and the text of each line that --verbose adds."""
    if reason := early_end_of_failure(result):
        yield "ended", "yellow", reason
    for operation in result.omitted:
        yield "omitted", None, operation
    for expect, verdict in result.verdicts:
        outcome = outcome_of_check(result, expect, verdict)
        yield outcome.upper(), COLOURS[outcome], f"{expect.name}: {verdict.summary}"
        if expect.must_fail and outcome is not RunOutcome.FAILED_AS_EXPECTED:
            yield "", None, "(the scenario sets `must_fail`)"
        yield from (("", None, f"({remark})") for remark in verdict.remarks)
        if verdict.outcome is not Outcome.PASSED:
            yield from (("", None, line) for line in evidence_lines(verdict, EVIDENCE_MAX))
    if line := not_waited_for(result):
        yield "note", "yellow", line
    if result.outcome is RunOutcome.PASSED:
        yield from (("note", "yellow", note) for note in (result.unchecked_end, result.lateness) if note)
    if not result.error and (digest := result.digest):
        yield "digest", None, digest


def conclude(finished: Sequence[Result], folder: Path | None, *, as_json: bool) -> int:
    """Print the summary, write a report if a folder is given, and return the exit code."""
    unproven = unproven_passes(finished)
    code = exit_code(finished) or (2 if unproven else 0)
    if as_json:
        runs = list(map(_run_json, finished))
        print_json({"as_expected": code == 0, "counts": tally(finished), "unproven": unproven, "runs": runs})
    elif len(finished) > 1:
        _print_summary(finished)
    for reason in unproven:
        echo(f"inconclusive: {reason}", err=as_json)
    if folder is not None:
        try:
            echo(f"report: {write_report(finished, folder)}", err=True)
        except ConfigError:
            if code == 0:  # the command now exits with 2, so the files that were written must not say otherwise
                mark_unfinished(folder, is_accepted=False)
            raise
        if code == 1:
            echo(f"text for a bug report (read it before you publish it): {folder / 'summary.md'}", err=True)
    return code


def _print_summary(finished: Sequence[Result]) -> None:
    """Name the runs that need attention, because their lines may have scrolled away, and count all runs."""
    click.echo()
    for outcome in (RunOutcome.INCONCLUSIVE, RunOutcome.FAILED):
        if runs := [str(result) for result in finished if result.outcome is outcome]:
            label = click.style(outcome, fg=COLOURS[outcome])
            print_wrapped(f"{label}: ", text.printable(", ".join(runs)))
    click.echo(format_tally(finished))


def _run_json(result: Result) -> dict[str, Any]:
    headline = headline_of(result)
    error = {"error": result.error, "aborted": result.is_aborted} if result.error else {}
    return {
        "scenario": result.scenario.name,
        "seed": result.history.seed,
        "speed": result.history.speed,
        "versions": result.history.versions,
        "size": result.scenario.cluster.size,
        "outcome": headline.outcome.value,
        "reason": headline.reason,
        "published_problem": headline.link,
        **error,
        "backend": result.history.backend,
        "digest": result.digest,
        "as_expected": result.as_expected,
        "seconds": round(max((record.at for record in result.history.records), default=0.0), 3),
        "omitted": result.omitted,
        "undecided": [name for name, _ in result.undecided],
        "failed_requests": [failed._asdict() for failed in never_succeeded(sent_requests(result.history))],
        "checks": [
            {
                "check": expect.name,
                "parameters": expect.parameters,
                "must_fail": expect.must_fail,
                "outcome": verdict.outcome.value,
                "summary": verdict.summary,
                "remarks": verdict.remarks,
                "metrics": {key: value if isfinite(value) else None for key, value in verdict.metrics.items()},
                "evidence": list(map(_evidence_json, verdict.evidence)),
            }
            for expect, verdict in result.verdicts
        ],
        "timeline": [row._asdict() for row in timeline_of(result.history)],
    }


def _evidence_json(evidence: Evidence) -> dict[str, Any]:
    symptom = evidence.symptom
    fields = None if symptom is None else asdict(symptom) | {"name": symptom.name}
    return {"at": evidence.at, "text": evidence.text, "symptom": fields}

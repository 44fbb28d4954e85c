"""`junit.xml`, from which CI reads the verdicts. It follows the schema of Jenkins's xUnit plugin."""

import re
from collections.abc import Iterator, Sequence
from typing import Final
from xml.etree import ElementTree as Xml

from moot.lab.checks.results import UNDECIDED, Result, RunOutcome
from moot.lab.checks.verdicts import Outcome
from moot.lab.runs.headlines import evidence_lines, headline_of, published_problem, reason_of
from moot.lab.runs.requests import unproven_passes

NOT_XML: Final = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def junit(runs: Sequence[Result], replays: Sequence[str]) -> str:
    """JUnit XML with a test suite per run and a test case per check. An inconclusive check counts as an error."""
    root = Xml.Element("testsuites", name="moot")
    for result, replay in zip(runs, replays, strict=True):
        suite = Xml.SubElement(root, "testsuite", name=_clean(str(result)))
        cases = list(_cases(result, replay))
        seconds = max((record.at for record in result.history.records[-1:]), default=0.0) / result.history.speed
        for case in cases:
            case.set("time", f"{seconds / len(cases):.3f}")  # the checks share the run
            case.set("classname", _clean(f"moot.{result.history.backend}.{result.scenario.name}".replace(" ", "-")))
            suite.append(case)
        _count(suite)
    if unproven := unproven_passes(runs):
        suite = Xml.SubElement(root, "testsuite", name="all runs")
        suite.extend(_case(f"requests #{number}", "error", text, []) for number, text in enumerate(unproven, 1))
        _count(suite)
    return _document(root)


def only_error(message: str) -> str:
    """JUnit XML whose only test case has this error."""
    root = Xml.Element("testsuites", name="moot")
    suite = Xml.SubElement(root, "testsuite", name="moot")
    suite.append(case := _case("run", "error", message, []))
    case.set("classname", "moot")
    _count(suite)
    return _document(root)


def _document(root: Xml.Element) -> str:
    _count(root)
    del root.attrib["skipped"]  # the schema allows it only in a suite
    Xml.indent(root)
    return f'<?xml version="1.0" encoding="utf-8"?>\n{Xml.tostring(root, encoding="unicode")}\n'


def _cases(result: Result, command: str) -> Iterator[Xml.Element]:
    replay = f"{'recorded steps, without the script' if result.history.script else 'replay'}: {command}"
    if result.skip_reason:
        yield _case("run", "skipped", result.skip_reason, [])
    if result.error:
        yield _case(
            "run", "failure" if result.crash else "error", result.error.splitlines()[0], [result.error, replay]
        )
    for number, operation in enumerate(result.omitted, 1):
        yield _case(f"omitted operation {number}", "skipped", operation, [])
    names: list[str] = []
    for expect, verdict in result.verdicts:
        name = " ".join([expect.name, *(f"{key}={value}" for key, value in expect.parameters.items())])
        names.append(name)
        if names.count(name) > 1:  # a scenario may repeat a check
            name += f" #{names.count(name)}"
        if verdict.outcome is Outcome.SKIPPED:
            yield _case(name, "skipped", verdict.summary, [])
        elif verdict.outcome in UNDECIDED or result.is_failure(expect, verdict):
            lines = [
                f"expected: {Outcome.FAILED if expect.must_fail else Outcome.PASSED}",
                f"{verdict.outcome}: {verdict.in_full}",
                *evidence_lines(verdict),
                replay,
            ]
            if problem := published_problem(result, expect, verdict):
                lines.append(f"similar symptom: {problem.link}")
            yield _case(
                name, "error" if verdict.outcome in UNDECIDED else "failure", reason_of(expect, verdict), lines
            )
        elif verdict.outcome is Outcome.FAILED:  # as pytest reports an expected failure
            yield _case(name, "skipped", f"failed as expected: {verdict.summary}", evidence_lines(verdict))
        else:
            yield _case(name, "system-out", "", [verdict.in_full, *evidence_lines(verdict)])
    if result.worst_check_outcome is Outcome.SKIPPED and not result.skip_reason:
        yield _case("run", "error", headline_of(result).reason, [replay])
    if result.outcome is RunOutcome.PASSED and result.unchecked_end:
        yield _case("caveats", "skipped", result.unchecked_end, [])


def _case(name: str, kind: str, message: str, lines: Sequence[str]) -> Xml.Element:
    case = Xml.Element("testcase", name=_clean(name), time="0")
    child = Xml.SubElement(case, kind, {"message": _clean(message)} if message else {})
    child.text = _clean("\n".join(lines))
    return case


def _count(element: Xml.Element) -> None:
    """Set the element's `tests`, `failures`, `errors` and `skipped` counts, and its `time`."""
    element.set("time", f"{sum(float(case.attrib['time']) for case in element.iter('testcase')):.3f}")
    for name, tag in {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}.items():
        element.set(name, str(len(list(element.iter(tag)))))


def _clean(text: str) -> str:
    return NOT_XML.sub("\ufffd", text)

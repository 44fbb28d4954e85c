"""JUnit XML with a suite per run and a case per checker. An unknown outcome counts as an error."""

import re
from collections.abc import Iterator, Sequence
from typing import Final
from xml.etree import ElementTree as Xml

from moot.agent.lab.processes import TaskResult
from moot.agent.lab.verdicts import Outcome, Verdict, took

NOT_XML: Final = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def junit(runs: Sequence[TaskResult], replays: Sequence[str]) -> bytes:
    """Return the XML document. `replays` are the commands that play the runs again."""
    root = Xml.Element("testsuites", name="moot")
    for ran, replay in zip(runs, replays, strict=True):
        title = f"{ran.task.scenario.name} ({ran.task.driver}, seed {ran.task.seed})"
        suite = Xml.SubElement(root, "testsuite", name=_clean(title))
        for case in _cases(ran, replay):
            case.set("classname", _clean(f"moot.{ran.task.driver}.{ran.task.scenario.name}".replace(" ", "-")))
            suite.append(case)
        _count(suite)
    _count(root)
    Xml.indent(root)
    return f'<?xml version="1.0" encoding="utf-8"?>\n{Xml.tostring(root, encoding="unicode")}\n'.encode()


def _cases(ran: TaskResult, replay: str) -> Iterator[Xml.Element]:
    if ran.result is None:
        yield _case("run", "failure" if ran.crashed else "error", ran.error.splitlines()[0], [ran.error, replay])
        return
    names: list[str] = []
    for expect, verdict in ran.result.verdicts:
        name = " ".join([expect.check, *(f"{key}={value}" for key, value in expect.bounds.items())])
        names.append(name)
        if names.count(name) > 1:  # a scenario may repeat an expectation
            name += f" #{names.count(name)}"
        expected = ran.result.expected(expect)
        if expected in ("", verdict.outcome.value):
            yield _case(name, "system-out", "", [verdict.summary, *_evidence(verdict)])
        else:
            kind = "error" if verdict.outcome is Outcome.UNKNOWN else "failure"
            lines = [f"expected: {expected}", *_evidence(verdict), f"replay: {replay}"]
            yield _case(name, kind, verdict.summary, lines)


def _case(name: str, kind: str, message: str, lines: Sequence[str]) -> Xml.Element:
    case = Xml.Element("testcase", name=_clean(name), time="0")
    child = Xml.SubElement(case, kind, {"message": _clean(message)} if message else {})
    child.text = _clean("\n".join(lines))
    return case


def _evidence(verdict: Verdict) -> list[str]:
    lines = [f"{took(each.at)}: {each.text}" for each in verdict.evidence]
    more = verdict.evidence_count - len(lines)
    return [*lines, f"and {more} more"] if more > 0 else lines


def _count(element: Xml.Element) -> None:
    """Add the numbers of cases, failures and errors."""
    for name, tag in {"tests": "testcase", "failures": "failure", "errors": "error"}.items():
        element.set(name, str(sum(1 for _ in element.iter(tag))))


def _clean(text: str) -> str:
    return NOT_XML.sub("\ufffd", text)

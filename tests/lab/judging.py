"""Generates the figures of docs/background/lab-design.md, by running the scenario and the commands on that page."""

import re
from collections.abc import Iterator
from pathlib import Path

from moot.lab.checks.builtin.accuracy import Accuracy
from moot.lab.checks.context import CheckContext
from moot.lab.history.records import Command, FaultBegan, FaultEnded, Life, Seen
from moot.lab.language.operations import ForceLeave
from moot.lab.language.views import GONE
from moot.lab.runs.library import history_of
from moot.lab.world.excuses import ALWAYS_EXCUSING
from tests.cli.commands import moot
from tests.lab.reference import with_parts
from tests.support.windows import format_span, windows

COMMANDS = re.compile(r"^moot (.*)\npython -m tests\.support\.windows (\S+) (\S+) (\S+)$", re.MULTILINE)
SCENARIO = re.compile(r"^```toml\n# (\S+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def with_figures(page: str) -> str:
    """Renew the page's figures. This writes the scenario and its report to the current folder."""
    ((file, scenario),) = SCENARIO.findall(page)
    ((arguments, history, check, observer),) = COMMANDS.findall(page)
    Path(file).write_text(scenario)
    done = moot(*arguments.split())
    assert done.returncode == 0, done
    context = CheckContext(history_of(Path(history)))
    figures = {
        "records": records(context),
        "epochs": (f"{format_span(epoch.span):<13} {epoch.disturbance.text}" for epoch in context.epochs),
        "window": windows(history, check, observer),
        "excuse": excuse(context),
        "verdict": (line for line in done.stdout.partition("\n\n")[0].splitlines() if "digest" not in line),
    }
    return with_parts(page, {name: "\n".join(["```text", *lines, "```"]) for name, lines in figures.items()})


def records(context: CheckContext) -> Iterator[str]:
    """Yield the operations, and the changes with which moot-1 and moot-3 list a member as gone."""
    for record in context.history.records:
        match record:
            case Life(agent=agent, what=what) if record.at > context.world.ready_at:
                text = f"{agent} {what}"
            case FaultBegan() | FaultEnded() | Command(operation=ForceLeave()):
                text = context.world.name_of(record.operation)
            case Seen(observer="moot-1" | "moot-3") if record.status in GONE:
                text = f"{record.observer}: {record.subject} {record.status}"
            case _:
                continue
        yield f"{record.at:4.1f}s  {type(record).__name__:<11} {text}"


def excuse(context: CheckContext) -> Iterator[str]:
    """Yield moot-1's excuse for listing moot-3 as gone."""
    accusation = next(seen for seen in context.world.claims.changes("moot-1", "moot-3") if seen.status in GONE)
    found = next(context.excuses.explaining(accusation, ALWAYS_EXCUSING, Accuracy.grace))
    yield f"{found.kind.name}: {found.cause.text}, {format_span(found.span)}"
    yield f"origin: {', '.join(sorted(found.origin))}"
    yield f"expires: {found.span.ended + Accuracy.grace:.1f}s"

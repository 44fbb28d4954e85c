"""Shows when a check judged an observer in a saved run, and why it did not at other times.

    python -m tests.support.windows HISTORY CHECK OBSERVER

docs/background/lab-design.md explains the output.
"""

import sys
from collections.abc import Iterator, Sequence
from itertools import groupby
from math import inf
from pathlib import Path
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace

from moot.lab.checks import properties
from moot.lab.checks.context import CheckContext
from moot.lab.checks.properties import Exemption, Precondition, Property, TimeLimit, _ObserverPeriod
from moot.lab.checks.registry import checker_for
from moot.lab.checks.selection import select_checks
from moot.lab.checks.verdicts import NotApplicable
from moot.lab.runs.library import judge_file
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.world.epochs import Disturbance
from moot.lab.world.processes import Span


def windows(history: str, check: str, observer: str) -> Iterator[str]:
    """Yield lines with an observer's windows and exemptions, for each property of a check and each subject."""
    result = judge_file(Path(history))
    context = CheckContext(result.history)
    if observer not in context.observers:
        sys.exit(f"the run has no observer {observer}; choose from: {', '.join(context.observers)}")
    selected = list(select_checks(result.scenario, checks_of_recipes(result.scenario), context))
    built_in = [each for each in selected if not each.expect.is_own]
    names = [each.expect.check for each in built_in]
    if check not in names:
        sys.exit(f"no built-in check {check} judges this run; choose from: {', '.join(names)}")
    for expect, parameters in (each for each in built_in if each.expect.check == check):
        checker = checker_for(replace(expect, parameters=parameters)).with_time_factor(context.world.time_factor)
        try:
            observed = (context.leniently() if expect.lenient else context).observed_by(checker.needs())
            with patch.object(properties, "_follow", wraps=properties._follow) as follow:
                checker.judge(observed)
        except NotApplicable as reason:
            yield f"{check} is skipped: {reason}"
            continue
        lines = []
        for _, prop, periods, subject, limit in (call.args for call in follow.call_args_list):
            if periods and periods[0].process.agent == observer:
                lines += [f"{type(prop).__name__}, about {subject}:", *_timeline(prop, periods, subject, limit)]
        if observer not in observed.observers:
            yield f"the lab cannot observe what {check} needs of {observer}"
        else:
            yield from lines or [f"{check} has no subject for {observer}, or does not use windows"]


def _timeline(
    prop: Property[Any], periods: Sequence[_ObserverPeriod], subject: object, limit: TimeLimit
) -> Iterator[str]:
    def precondition_in(period: _ObserverPeriod) -> Precondition:
        precondition = prop.precondition(period.epoch, period.process, subject)
        return None if precondition is None else period.exemption or precondition

    for precondition, group in groupby(periods, key=precondition_in):
        spans = [period.span for period in group]
        span = Span(spans[0].began, spans[-1].ended)
        match precondition:
            case Disturbance(at, text):
                deadline = limit.deadline(prop.context.epochs, max(span.began, at))
                state = f"window: {text} at {at:.1f}s; deadline {deadline:.1f}s"
            case Exemption(cause):
                state = f"exempt: {cause}"
            case None:
                state = "not concerned"
        yield f"  {format_span(span):<13} {state}"


def format_span(span: Span) -> str:
    return f"{span.began:.1f}s-" + ("end" if span.ended == inf else f"{span.ended:.1f}s")


if __name__ == "__main__":
    if len(sys.argv[1:]) != 3:
        sys.exit(__doc__)
    sys.stdout.writelines(f"{line}\n" for line in windows(*sys.argv[1:]))

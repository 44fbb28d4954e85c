"""The facts that a bug report needs, and `summary.md`, which has them in Markdown."""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby, pairwise
from typing import Final, NamedTuple

from moot import __version__
from moot.gossip.errors import ConfigError
from moot.gossip.text import count, printable
from moot.lab.checks.verdicts import Evidence
from moot.lab.model.builds import Build, build_labels
from moot.lab.model.history import History
from moot.lab.model.history.records import Command, Life, LifeEvent, Seen
from moot.lab.model.operations.keys import without_key
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.symptoms import Claim
from moot.lab.page.logs import LogLine, mentions, shortened
from moot.lab.page.redaction import Redaction
from moot.lab.programs.recipe.file import built_in_recipes
from moot.lab.runs.headlines import format_tally, headline_of
from moot.lab.runs.results import Conclusion, Result

RUNS_MAX: Final = 5
OPERATIONS_MAX: Final = 30
VIEW_CHANGES_MAX: Final = 5
EXITS_MAX: Final = 3
MEMBERS_MAX: Final = 10
TEXT_MAX: Final = 1000
_CODE_OR_MARKUP: Final = re.compile(r"(?P<code>(?<!`)`[^`]+`(?!`))|[\\`*_\[\]<>&|~]|^#")
_WORST_FIRST: Final = (Conclusion.FAILED, Conclusion.VIOLATED_AS_EXPECTED, Conclusion.INCONCLUSIVE)


class Reported(NamedTuple):
    """A run in a report. `replay` is the command that repeats it, and `mentions` are as from `logs.mentions`."""

    result: Result
    replay: str
    mentions: Sequence[LogLine]
    redaction: Redaction

    @classmethod
    def of(cls, result: Result, replay: str) -> "Reported":
        try:
            redaction = Redaction(result.scenario)
        except ConfigError:  # a recipe is gone, so its secrets could not be found in the logs
            return cls(result, replay, [], Redaction())
        return cls(result, replay, mentions(result.history, result.logs, headline_of(result).evidence), redaction)


def setup_of(history: History) -> list[tuple[str, str]]:
    """Labelled facts, such as `("Program", "consul 1.7.3")` and `("Servers", "moot-1, moot-2")`."""
    starts = _first_starts(history)
    programs = list(dict.fromkeys(start.coverage.program for start in starts))
    groups: dict[str, list[str]] = {}
    for start in starts:
        role = "client" if start.is_client else start.role or "member"
        program = f" ({start.coverage.program})" if len(programs) > 1 else ""
        groups.setdefault(f"{role.capitalize()}s{program}", []).append(start.agent)
    described = ", ".join(f"{program} {history.versions.get(program, '')}".strip() for program in programs)
    if history.source == "simulator":
        described += ", simulated"
    if history.speed != 1:
        described += f", at {history.speed:g} times its speed; all times are on its clock"
    members = [(label, ", ".join(_at_most(names, MEMBERS_MAX))) for label, names in groups.items()]
    return [("Program", described), *members, *_versions_of_members(history)] if starts else []


def _versions_of_members(history: History) -> Iterator[tuple[str, str]]:
    """Facts such as `("nomad 1.9.7, then 1.11.3", "moot-1, moot-2")`, for programs that ran in several builds."""
    by_program: dict[str, dict[str, list[Build]]] = {}
    for life in history.of(Life):
        if life.build is not None:
            by_program.setdefault(life.coverage.program, {}).setdefault(life.agent, []).append(life.build)
    for program, by_agent in by_program.items():
        labels = build_labels(build for builds in by_agent.values() for build in builds)
        agents: dict[str, list[str]] = {}
        for agent, builds in by_agent.items():
            agents.setdefault(", then ".join(labels[build] for build, _ in groupby(builds)), []).append(agent)
        if len(labels) > 1:
            for sequence, names in agents.items():
                yield f"{program} {sequence}", ", ".join(_at_most(names, MEMBERS_MAX))


def command_lines(history: History) -> list[str]:
    """A line such as `moot-1: consul agent ...` for the first start of each member that runs another program."""
    lines = [f"{start.agent}: {start.command}" for start in _first_starts(history) if start.command]
    return _at_most(lines, MEMBERS_MAX)


def summary(runs: Sequence[Reported]) -> str:
    """The text of `summary.md`. Of several runs, it describes only the first few that need attention."""
    if len(runs) == 1:
        return "\n\n".join(_paragraphs(runs[0], "#")) + "\n"
    notable = [run for conclusion in _WORST_FIRST for run in runs if run.result.conclusion is conclusion]
    paragraphs = [f"# {format_tally(run.result for run in runs)}"]
    for run in notable[:RUNS_MAX]:
        paragraphs += _paragraphs(run, "##")
    if len(notable) > RUNS_MAX:
        paragraphs.append(f"index.html lists {count(len(notable) - RUNS_MAX, 'more such run')}.")
    return "\n\n".join(paragraphs) + "\n"


def _paragraphs(run: Reported, heading: str) -> Iterator[str]:
    """Any text from the run passes through `prose` or `block`, which hide its secrets."""

    def prose(text: str) -> str:
        return _escaped(run.redaction.hide(text))

    def block(lines: Iterable[str]) -> str:
        return _block(map(run.redaction.hide, lines))

    result = run.result
    headline = headline_of(result)
    yield f"{heading} {prose(shortened(headline.reason, TEXT_MAX) or str(result))}"
    facts = [("Run", f"{result}: {headline.conclusion}"), *setup_of(result.history)]
    if headline.link:
        facts.append(("Known problem", headline.link))
    yield "\n".join(f"- {prose(label)}: {prose(value)}" for label, value in facts)
    if result.scenario.story:
        yield prose(result.scenario.story)
    if events := _events(run):
        yield "Timeline, with the log lines that name the member:" if run.mentions else "Timeline:"
        yield block(events)
    exits = [(life, life.output.lines) for life in result.history.of(Life) if life.output]
    for life, lines in exits[:EXITS_MAX]:
        yield prose(f"From the log of {life.agent}, which exited at {life.at:.1f}s:")
        yield block(lines)
    yield f"To repeat this run, you need the chaos lab moot ({__version__}) and the scenario file of this report:"
    yield block([run.replay])
    if commands := command_lines(result.history):
        yield "The members' command lines:"
        yield block(commands)
    for program in sorted(set(result.scenario.cluster.programs).intersection(built_in_recipes())):
        yield f"`moot cluster recipe {program}` prints how moot configures them."


def _events(run: Reported) -> list[str]:
    """The operations and changes of view that led up to the evidence, the log lines, and the evidence."""
    evidence = headline_of(run.result).evidence
    commands = [each for each in run.result.history.of(Command) if evidence is None or each.began <= evidence.at]
    events = [(command.began, _describe(command)) for command in commands[-OPERATIONS_MAX:]]
    events += [(line.at, f"  {line.agent}: {line.text}") for line in run.mentions]
    if evidence is not None:
        events += _view_changes(run.result.history, evidence)[-VIEW_CHANGES_MAX:]
        events.append((evidence.at, shortened(evidence.text, TEXT_MAX)))
    lines = [f"{at:6.1f}s  {text}" for at, text in sorted(events)]
    omitted = len(commands) - OPERATIONS_MAX
    return [f"({count(omitted, 'earlier operation')})", *lines] if omitted > 0 else lines


def _view_changes(history: History, evidence: Evidence) -> list[tuple[float, str]]:
    """How the observer came to its wrong view. A program's log often does not say."""
    if evidence.symptom is None:
        return []
    observer, subject = evidence.symptom.observer, evidence.symptom.subject
    seen = [each for each in history.of(Seen) if (each.observer, each.subject) == (observer, subject)]
    return [
        (after.at, Claim.of(after.status).sentence(observer, subject))
        for before, after in pairwise(seen)
        if after.status is not before.status and after.at < evidence.at
    ]


def _describe(command: Command) -> str:
    operation = shortened(format_operation(without_key(command.operation)), TEXT_MAX)
    return f"{operation} (failed)" if command.error else operation


def _first_starts(history: History) -> list[Life]:
    """In the order of the members' numbers. Members that were added come last."""
    starts: dict[str, Life] = {}
    for life in history.of(Life):
        if life.what is LifeEvent.STARTED:
            starts.setdefault(life.agent, life)
    return [starts[name] for name in dict.fromkeys([*history.names, *starts]) if name in starts]


def _at_most(items: list[str], limit: int) -> list[str]:
    return items if len(items) <= limit else [*items[:limit], f"and {len(items) - limit} more"]


def _escaped(text: str) -> str:
    """One line that Markdown shows as it is, except that words between backticks become code."""
    return _CODE_OR_MARKUP.sub(lambda found: found["code"] or f"\\{found[0]}", printable(" ".join(text.split())))


def _block(lines: Iterable[str]) -> str:
    """A code block. Unlike a fenced one, an indented one cannot be ended by its content."""
    return "\n".join(f"    {printable(line)}" for line in lines)

"""Generates docs/reference/commands.md from the help of the commands."""

import inspect
import re
from collections.abc import Collection, Iterator

import click

from moot.cli.main import COMMANDS, EPILOG, load_command
from tests.lab.reference import table

Row = tuple[str, str]

INTRODUCTION = """\
# Commands

`moot COMMAND --help` prints the same text, from which `make docs` generates this page. See also
[output, exit codes and completion](configuration.md#commands)."""


def reference() -> str:
    overview = [(f"[`moot {name}`](#moot-{name})", summary) for name, (_, summary) in COMMANDS.items()]
    parts = [INTRODUCTION, table(["command", "purpose"], overview), *paragraphs(EPILOG)]
    for name in COMMANDS:
        parts += sections(f"moot {name}", load_command(name))
    return "\n\n".join(parts) + "\n"


def sections(name: str, command: click.Command, explained: Collection[Row] = ()) -> Iterator[str]:
    """The paragraphs about a command and its subcommands, without the options that its group has explained."""
    assert command.help, f"`{name}` has no help"
    usage = " ".join([name, *command.collect_usage_pieces(click.Context(command))])
    yield f"{'#' * len(name.split())} {name}"
    yield f"```\n{usage.strip()}\n```"
    yield from paragraphs(command.help)
    if own := [row for row in options(command) if row not in explained]:
        yield table(["option", "meaning"], own)
    if isinstance(command, click.Group):
        shared = sorted(set.intersection(*(set(options(each)) for each in command.commands.values())))
        if shared:
            yield table(["option of each subcommand", "meaning"], shared)
        for word, subcommand in sorted(command.commands.items()):
            yield from sections(f"{name} {word}", subcommand, shared)


def options(command: click.Command) -> Iterator[Row]:
    for option in command.params:
        if isinstance(option, click.Option) and (record := option.get_help_record(click.Context(command))):
            usage, meaning = record
            assert option.help, f"`{command.name} {usage}` has no help"
            yield f"`{usage}`", escaped(meaning)


def paragraphs(text: str) -> Iterator[str]:
    for paragraph in inspect.cleandoc(text).strip().split("\n\n"):
        # Click marks preformatted paragraphs with a backspace
        yield f"```{paragraph[1:]}\n```" if paragraph.startswith("\b") else escaped(paragraph)


def escaped(text: str) -> str:
    """Plain text as Markdown. Inline code is left unchanged."""
    escapes = {"*": r"\*", "<": "&lt;"}
    return re.sub(r"`[^`]*`|\*|<(?!=)", lambda found: escapes.get(found[0], found[0]), text)

"""Generates docs/reference/commands.md from the help of the commands."""

import inspect
import re
from collections.abc import Iterator

import click

from moot.cli.main import COMMANDS, EPILOG, load_command
from tests.lab.reference import table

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


def sections(name: str, command: click.Command) -> Iterator[str]:
    """The paragraphs about a command and its subcommands."""
    assert command.help, f"`{name}` has no help"
    context = click.Context(command, info_name=name)
    yield f"{'#' * len(name.split())} {name}"
    yield f"```\n{' '.join([name, *command.collect_usage_pieces(context)]).strip()}\n```"
    yield from paragraphs(command.help)
    if rows := list(options(context)):
        yield table(["option", "meaning"], rows)
    if isinstance(command, click.Group):
        for word, subcommand in command.commands.items():
            yield from sections(f"{name} {word}", subcommand)


def options(context: click.Context) -> Iterator[tuple[str, str]]:
    for option in context.command.params:
        if isinstance(option, click.Option) and (record := option.get_help_record(context)):
            usage, meaning = record
            assert option.help, f"`{context.info_name} {usage}` has no help"
            yield f"`{usage}`", escaped(meaning)


def paragraphs(text: str) -> Iterator[str]:
    for paragraph in inspect.cleandoc(text).strip().split("\n\n"):
        # Click marks preformatted paragraphs with a backspace
        yield f"```{paragraph[1:]}\n```" if paragraph.startswith("\b") else escaped(paragraph)


def escaped(text: str) -> str:
    """Plain text as Markdown. Inline code is left unchanged."""
    escapes = {"*": r"\*", "<": "&lt;"}
    return re.sub(r"`[^`]*`|\*|<(?!=)", lambda found: escapes.get(found[0], found[0]), text)

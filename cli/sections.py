"""Help that lists a group's commands under headings."""

from collections.abc import Iterable, Mapping

import click


def write_sections(formatter: click.HelpFormatter, sections: Mapping[str, Iterable[click.Command]]) -> None:
    """Write each heading, and below it a line of help for each of its commands."""
    for heading, commands in sections.items():
        with formatter.section(heading):
            formatter.write_dl([(command.name or "", command.get_short_help_str()) for command in commands])

"""Prints the benchmarks' tables, and writes them into the marked sections of docs/background/benchmarks.md."""

import fcntl
import os
import platform
import re
import shlex
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import click

PAGE: Final = Path(__file__).resolve().parents[1] / "docs" / "background" / "benchmarks.md"
CAPTION: Final = re.compile(r"^- (.*) <!-- (.*) -->$", re.MULTILINE)
"""A caption of a table that is measured in parts. The comment names the parts for which the caption still holds."""

write_option = click.option(
    "--write", is_flag=True, help="Also write the results into docs/background/benchmarks.md."
)
repeats_option = click.option(
    "--repeats", type=click.IntRange(1), default=3, show_default=True, help="The number of runs behind each row."
)


class Table:
    """A table whose rows are printed as soon as they are measured. `header` has its first two lines of Markdown.

    If `parts` names the benchmarks that share the table, they can be saved separately. Each row then starts with the
    name of its part.
    """

    def __init__(self, section: str, header: str, parts: Sequence[str] = ()) -> None:
        self._section, self._header, self._parts = section, header, parts
        self._rows: list[str] = []
        click.echo(header)

    def add(self, *cells: object) -> None:
        self._rows.append(f"| {' | '.join(map(str, cells))} |")
        click.echo(self._rows[-1])

    def save(self) -> None:
        """Write the rows into the page. Parts that this table has no rows for keep their rows and captions."""
        rewrite(self._section, self._merged_with)

    def _merged_with(self, old: str) -> str:
        if not self._parts:
            return "\n".join([caption(), "", self._header, *self._rows])
        measured = dict.fromkeys(map(_part_of, self._rows))
        kept = [part for part in self._parts if part not in measured]
        captions: dict[str, list[str]] = {}
        for text, parts in CAPTION.findall(old):
            captions[text] = [part for part in parts.split() if part in kept]
        captions.setdefault(caption(), []).extend(measured)
        lines = [f"- {text} <!-- {' '.join(parts)} -->" for text, parts in captions.items() if parts]
        rows = [row for row in _rows_in(old) if _part_of(row) in kept] + self._rows
        rows.sort(key=lambda row: self._parts.index(_part_of(row)))
        return "\n".join([*lines, "", self._header, *rows])


def caption() -> str:
    """The running command, the date and the machine."""
    return (
        f"`python {shlex.join(sys.orig_argv[1:])}`, {time.strftime('%Y-%m-%d')}: "
        f"Python {platform.python_version()}, {len(os.sched_getaffinity(0))} cores."
    )


def rewrite(section: str, change: Callable[[str], str]) -> None:
    """Replace a section's text with `change(text)`. Several benchmarks may do so at the same time."""
    with PAGE.open("r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        before, text, after = _split(file.read(), section)
        page = f"{before}{change(text)}\n{after}"
        file.seek(0)
        file.write(page)
        file.truncate()


def saved_rows(section: str) -> list[list[str]]:
    """The cells of each row of a table in the page."""
    with PAGE.open() as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        _, text, _ = _split(file.read(), section)
    return [[cell.strip() for cell in row.split("|")[1:-1]] for row in _rows_in(text)]


def _split(page: str, section: str) -> tuple[str, str, str]:
    """The page before, between and after a section's markers. Raises ValueError if a marker is missing."""
    begin = f"<!-- begin {section} -->\n"
    start, end = page.index(begin) + len(begin), page.index(f"<!-- end {section} -->")
    return page[:start], page[start:end], page[end:]


def _rows_in(text: str) -> list[str]:
    return [line for line in text.splitlines() if line.startswith("|")][2:]


def _part_of(row: str) -> str:
    return str(re.findall(r"[\w-]+", row)[0])

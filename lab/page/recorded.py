"""Recorded runs for the live page: their histories, and their agents' logs."""

import datetime
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from moot.gossip.errors import ConfigError
from moot.gossip.text import printable
from moot.http.messages import LINES, HttpError, Request, Response
from moot.lab.page.server import Handler
from moot.lab.runs.library import history_of, logs_beside

LINES_MAX: Final = 2000
"""How many lines to keep from the end of each log."""
LINE_LENGTH_MAX: Final = 400
TIME: Final = re.compile(r"\d{4}([-/])\d\d\1\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)?")


class RecordedRuns:
    """Serves saved histories, which are files of JSON lines."""

    def __init__(self, files: Sequence[Path]) -> None:
        self._files = {path.stem: path for path in files}
        self.handlers: dict[tuple[str, str], Handler] = {("GET", "history"): self.history}

    async def history(self, request: Request) -> Response:
        """Serve one run's history and logs, with the names of all runs added to the header."""
        run = request.query.first("run") or next(iter(self._files))
        if run not in self._files:
            raise HttpError(404, "there is no such run")
        text = await trio.Path(self._files[run]).read_text(errors="replace")
        first, _, records = text.partition("\n")
        header = json.loads(first) | {"run": run, "runs": list(self._files)}
        logs = log_lines(header.get("began", 0.0), logs_beside(self._files[run]))
        lines = [json.dumps(header), records.rstrip("\n"), *logs]
        return Response("\n".join(lines).encode(), LINES)


def find_histories(path: Path) -> list[Path]:
    """The given history file, or all history files in the given folder. Raises ConfigError if there are none."""
    files = sorted(path.glob("*.jsonl")) if path.is_dir() else [path]
    for file in files:
        history_of(file, lines_max=1)  # checks the header
    if not files:
        raise ConfigError(f"{path} has no histories (*.jsonl); `moot lab run NAME --report DIR` writes them")
    return files


def log_lines(began: float, logs: Mapping[str, Path]) -> Iterator[str]:
    """Yield each agent's log as a JSON line, with times in seconds since the Unix time `began`."""
    for agent, path in logs.items():
        entries = []
        at = 0.0  # a line without a time gets that of the line before it
        with path.open(errors="replace") as lines:
            for line in lines:
                if time := TIME.match(line):
                    with suppress(ValueError, OverflowError):  # an impossible date counts as no date
                        at = datetime.datetime.fromisoformat(time[0].replace("/", "-")).timestamp() - began
                entries.append((round(at, 3), printable(line.rstrip("\n"))[:LINE_LENGTH_MAX]))
        yield json.dumps({"t": "log", "agent": agent, "lines": entries[-LINES_MAX:]})

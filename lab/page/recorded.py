"""Recorded runs for the live page: their histories, and their agents' logs."""

import json
from collections.abc import Sequence
from pathlib import Path

import trio

from moot.common.errors import ConfigError
from moot.http.messages import LINES, HttpError, Request, Response
from moot.lab.page.commentary import notes_on
from moot.lab.page.logs import log_records
from moot.lab.page.server import Handler
from moot.lab.runs.library import history_of, logs_beside


class RecordedRuns:
    """Serves saved histories, which are files of JSON lines."""

    def __init__(self, files: Sequence[Path]) -> None:
        self._files = {path.stem: path for path in files}
        self.handlers: dict[tuple[str, str], Handler] = {("GET", "history"): self.history}

    async def history(self, request: Request) -> Response:
        """Serve one run's history, notes and logs, with the names of all runs added to the header."""
        run = request.query.first("run") or next(iter(self._files))
        if run not in self._files:
            raise HttpError(404, "there is no such run")
        text = await trio.Path(self._files[run]).read_text(errors="replace")
        first, _, records = text.partition("\n")
        header = json.loads(first) | {"run": run, "runs": list(self._files)}
        logs = await trio.to_thread.run_sync(log_records, header.get("began", 0.0), logs_beside(self._files[run]))
        notes = await trio.to_thread.run_sync(lambda: notes_on(history_of(self._files[run])))
        lines = [json.dumps(header), records.rstrip("\n"), *notes, *logs]
        return Response("\n".join(lines).encode(), LINES)


def find_histories(path: Path) -> list[Path]:
    """The given history file, or all history files in the given folder. Raises ConfigError if there are none."""
    files = sorted(path.glob("*.jsonl")) if path.is_dir() else [path]
    for file in files:
        history_of(file, lines_max=1)  # checks the header
    if not files:
        raise ConfigError(f"{path} has no histories (*.jsonl); `moot lab run NAME --report DIR` writes them")
    return files

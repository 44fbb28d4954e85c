"""Recorded runs for the live page: their histories, their checks, and their agents' logs."""

import json
import os
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from pathlib import Path

import trio

from moot.common.errors import ConfigError
from moot.common.files import open_text
from moot.common.text import has_suffix
from moot.http.messages import JSON, LINES, Request, Response
from moot.lab.page.bundle import verdicts_in
from moot.lab.page.commentary import notes_on
from moot.lab.page.logs import log_records
from moot.lab.page.server import Handler
from moot.lab.runs.library import history_of, logs_beside


class RecordedRuns:
    """Serves saved histories, which are files of JSON lines. If they are those of a `folder`, it follows that."""

    def __init__(self, files: Sequence[Path], folder: Path | None = None) -> None:
        self._files = {path.stem: path for path in files}
        self._folder = folder
        self.handlers: dict[tuple[str, str], Handler] = {("GET", "history"): self.history, ("GET", "runs"): self.runs}

    async def runs(self, _request: Request) -> Response:
        """Serve the names of all runs."""
        await self._refresh()
        return Response(json.dumps(list(self._files)).encode(), JSON)

    async def _refresh(self) -> None:
        if self._folder is not None:
            known = set(self._files.values())
            files, _ = await trio.to_thread.run_sync(_histories_at, self._folder, known)
            self._files = {path.stem: path for path in files}

    async def history(self, request: Request) -> Response:
        """Serve one run's history, notes and logs. The header also names all runs, even if it has an `error`."""
        await self._refresh()
        run = request.query.first("run") or next(iter(self._files), "")
        choice = {"run": run, "runs": list(self._files)}
        try:
            if run not in self._files:
                raise ConfigError(f"there is no run named {run}" if run else "the folder has no histories")
            header, lines = await trio.to_thread.run_sync(_read, self._files[run])
        except ConfigError as error:
            header, lines = {"error": str(error)}, []
        return Response("\n".join([json.dumps(header | choice), *lines]).encode(), LINES)


def _read(file: Path) -> tuple[dict[str, object], list[str]]:
    """A run's header, with the checks from its report, and the other lines for the page. Raises ConfigError."""
    try:
        history = history_of(file)
    except ConfigError as error:
        raise ConfigError(f"{error}; the history is cut off" if _ends_within_record(file) else str(error)) from None
    with open_text(file) as lines:
        first, *records = filter(None, map(str.strip, lines))
    header = json.loads(first) | {"verdicts": verdicts_in(file.with_suffix(".html"), first)}
    return header, [*records, *notes_on(history), *log_records(history, logs_beside(file, history), file.parent)]


def _ends_within_record(file: Path) -> bool:
    with suppress(OSError), file.open("rb") as opened:
        opened.seek(-1, os.SEEK_END)
        return opened.read() not in (b"\n", b"}")
    return False


def source_of(path: Path) -> Path:
    """The history behind a report's page, or the folder behind its index. Raises ConfigError if there is none.

    Any other path stands for itself.
    """
    if path.is_dir() or not has_suffix(path, ".html"):
        return path
    if (history := path.with_suffix(".jsonl")).exists():
        return history
    if path.name == "index.html":
        return path.parent
    raise ConfigError(f"there is no {history.name} beside {path}; open the page itself in a browser")


def find_histories(path: Path, on_skip: Callable[[ConfigError], object] = lambda _: None) -> list[Path]:
    """The given history file, or all history files in the given folder. Raises ConfigError if there are none.

    `on_skip` gets the reason for each other `.jsonl` file in the folder.
    """
    files, errors = _histories_at(path)
    if not files:
        advice = "`moot lab run NAME --report DIR` writes them"
        raise errors[0] if errors else ConfigError(f"{path} has no histories (*.jsonl); {advice}")
    for skipped in errors:
        on_skip(skipped)
    return files


def _histories_at(path: Path, known: Container[Path] = ()) -> tuple[list[Path], list[ConfigError]]:
    """The histories at a path, and why each other `.jsonl` file is none. The `known` ones are not opened again."""
    files, errors = [], []
    for file in sorted(path.glob("*.[Jj][Ss][Oo][Nn][Ll]")) if path.is_dir() else [path]:
        try:
            if file not in known:
                history_of(file, lines_max=1)  # checks the header
            files.append(file)
        except ConfigError as error:
            errors.append(error)
    return files, errors

"""Logs keep their newest part, and readers keep their place. Errors show no secrets."""

from pathlib import Path

import pytest

from moot.lab.cluster.processes import logs
from moot.lab.cluster.processes.diagnosis import describe_command


def test_a_reader_misses_and_repeats_nothing_while_a_log_is_shortened(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logs, "LOG_MAX", 400)
    path = tmp_path / "a.log"
    position = 0
    for number in range(200):
        line = b"line %d\n" % number
        logs.append(path, line)
        assert path.stat().st_size <= 400
        data, position, skipped = logs.read_newest(path, position, 400)
        assert (data, skipped) == (line, 0)
    oldest = logs.read_oldest(path, 0, 5)
    assert oldest.data == b"line "
    assert path.read_text().startswith(f"[moot has dropped the first {oldest.skipped} bytes")


def test_a_command_is_shown_without_its_secrets() -> None:
    shown = describe_command(["my", "--token", "s3", "-encrypt=s3", "--db=sql://me:s3@db/x", "--port", "8080"])
    assert "s3" not in shown
    assert shown.endswith("--port 8080")

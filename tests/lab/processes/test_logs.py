"""Logs keep their newest part, and readers keep their place. Errors show no secrets."""

from pathlib import Path

import pytest

from moot.lab.processes import logs
from moot.lab.processes.secrets import Secrets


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


@pytest.mark.parametrize(
    "words",
    [
        ["--token", "s3 cret"],
        ["-encrypt=s3 cret"],
        ["--db=sql://me:s3cret@db/x"],
        ["sh", "-c", "curl --password 's3 cret' && API_KEY=s3cret ./check"],
        ["-H", "Authorization: Bearer s3cret"],
        ["-H", "X-Nomad-Token: s3cret"],
        ["GET /fail?token=s3cret&port=1 HTTP/1.1"],
        ['{"password": "s3 cret"}'],
        ["--token-id=s3cret", "x-s3cret.y"],
        ["-u", "root:s3cret"],
        ["--user=root:s3cret"],
        ["login", "from-the-environment"],
    ],
)
def test_messages_show_no_secrets(words: list[str]) -> None:
    secrets = Secrets([*words, "--auth=1"], {"API_TOKEN": "from-the-environment", "PORT": "8080"})
    shown = secrets.hide(f"moot-1 at 127.0.0.1 8080: {' '.join(words)}")
    assert shown.startswith("moot-1 at 127.0.0.1 8080: ")
    assert not any(part in shown for part in ("s3", "cret", "environment"))

"""Scenarios, histories and configurations may come from other people: no tracebacks, no control sequences."""

import json
from pathlib import Path

import pytest

from tests.cli.commands import moot

HEADER = {"moot-history": 4, "scenario": "dark-host"}


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def history(*lines: object) -> str:
    return "".join(f"{json.dumps(line)}\n" for line in lines)


@pytest.mark.parametrize(
    ("command", "name", "text"),
    [
        ("lab validate", "a.toml", 'name = "x"\n[cluster]\nsize = ' + "9" * 5000),
        ("config validate", "a.toml", "ports.http = " + "9" * 5000),
        ("config validate", "a.hcl", "ports { http = " + "9" * 5000 + " }"),
        *(("lab judge", "a.jsonl", history(HEADER | {"scenario": name})) for name in ("\0.x", "\ud800.x", "x" * 300)),
    ],
    ids=range(6),
)
def test_an_invalid_file_is_named(command: str, name: str, text: str) -> None:
    Path(name).write_text(text)
    done = moot(*command.split(), name)
    assert done.returncode != 0
    assert name in done.stderr


@pytest.mark.parametrize("name", ["\udcff", "\ud800 alone", "9" * 5000], ids=["not UTF-8", "surrogate", "digits"])
def test_a_history_can_have_any_member_name(name: str) -> None:
    seen = {"t": "seen", "at": 1, "observer": "a", "subject": name, "status": "alive"}
    fault = {"t": "fault-began", "at": 2, "operation": {"verb": "partition", "sides": [["a"], [name]]}}
    Path("a.jsonl").write_text(history(HEADER | {"names": ["a", name]}, seen, fault, {"t": "ended", "at": 3}))
    assert "digest" in moot("lab", "judge", "a.jsonl", "--report", "report", "--verbose").stdout


def test_a_report_is_written_despite_odd_logs() -> None:
    Path("a.jsonl").write_text(history(HEADER))
    Path("logs/a/folder.log").mkdir(parents=True)
    Path("logs/a/moot-1.log").write_text("2026-13-01T00:00:00Z no month\n0001-01-01T00:00:00 too early\n")
    assert "report: report/" in moot("lab", "judge", "a.jsonl", "--report", "report").stderr


@pytest.mark.parametrize("sequence", ["\x1b]0;title\x07", "\x9b2J", "\u202e"], ids=["title", "C1", "right-to-left"])
@pytest.mark.parametrize(
    ("command", "name", "text"),
    [
        ("lab judge", "a.jsonl", history(HEADER | {"scenario": "SEQUENCE"})),
        ("lab judge", "a.jsonl", history(HEADER, {"t": "ended", "at": 1, "SEQUENCE": 1})),
        ("lab judge --report RAW", "a.jsonl", history(HEADER)),
        ("lab run", "a.toml", 'name = "x"\n"SEQUENCE" = 1'),
        ("lab show", "a.toml", 'name = "x"\n# RAW'),
        ("config validate", "a.json", '{"moot": {"SEQUENCE": 1}}'),
        ("config validate", "RAW.json", "{"),
        ("ui", "RAW.jsonl", "{"),
    ],
    ids=range(8),
)
def test_control_sequences_do_not_reach_the_terminal(command: str, name: str, text: str, sequence: str) -> None:
    file = Path(name.replace("RAW", sequence))
    file.write_text(text.replace("RAW", sequence).replace("SEQUENCE", json.dumps(sequence)[1:-1]))
    done = moot(*command.replace("RAW", sequence).split(), str(file))
    assert sequence[0] not in done.stdout + done.stderr
    assert ascii(sequence)[1:-1] in done.stdout + done.stderr

"""Each kind of text file is read as editors save it, or refused with the cause."""

from pathlib import Path

import pytest

from moot.lab.runs import library
from tests.cli.commands import moot
from tests.test_stored import STORED

SCENARIO = '# Zürich\nname = "s"\ncluster.size = 2\n'
HISTORY = (STORED / "0.12.0" / "saved.jsonl").read_text()
KINDS = {
    "scenario": ("a.toml", SCENARIO, "lab validate FILE --sim"),
    "recipe": ("a.toml", 'command = ["sleep", "Zürich"]\n', "lab validate s.toml --program FILE --network loopback"),
    "history": ("a.jsonl", HISTORY, "lab judge FILE --scenario s.toml"),
    "agent": ("a.toml", 'datacenter = "dc1" # Zürich\n', "config validate FILE"),
    "cluster": ("a.toml", "[cluster] # Zürich\nsize = 0\n", "cluster up FILE"),
}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch, own_state_folder):
    monkeypatch.chdir(tmp_path)
    Path("s.toml").write_text(SCENARIO, encoding="utf-8")


def result_of(kind, name, content):
    if content is not None:
        Path(name).write_bytes(content)
    done = moot(*KINDS[kind][2].replace("FILE", name).split())
    return done.returncode, (done.stdout + done.stderr).replace(name, "FILE")


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_file_from_windows_gives_the_same_result(kind):
    name, text, _ = KINDS[kind]
    saved = f"\n{text}\n".replace("\n", "\r\n") if kind == "history" else text.replace("\n", "\r\n")
    upper_case = name.replace(".toml", ".TOML").replace(".jsonl", ".JSONL")
    assert result_of(kind, upper_case, saved.encode("utf-8-sig")) == result_of(kind, name, text.encode())


@pytest.mark.parametrize("encoding", ["utf-16", "cp1252"])
@pytest.mark.parametrize("kind", KINDS)
def test_another_encoding_is_refused(kind, encoding):
    name, text, _ = KINDS[kind]
    code, output = result_of(kind, name, f"{text}ü".encode(encoding))
    assert code
    assert "FILE is not UTF-8" in output


@pytest.mark.parametrize("kind", KINDS)
def test_an_endless_file_is_refused(kind):
    Path(KINDS[kind][0]).symlink_to("/dev/zero")
    code, output = result_of(kind, KINDS[kind][0], None)
    assert code
    assert ("not a regular file" if kind == "agent" else "must not exceed") in output


def test_a_huge_history_is_refused_before_it_is_read():
    with open("a.jsonl", "w") as file:
        file.write(HISTORY)
        file.truncate(library.HISTORY_MAX + 1)
    assert "a history must not exceed 1024 MiB" in result_of("history", "a.jsonl", None)[1]


@pytest.mark.parametrize("part", ["a.", '"a" . ', "''."])
@pytest.mark.parametrize("kind", ["scenario", "agent"])
def test_a_key_with_many_parts_is_refused(kind, part):
    assert "more than 32 parts" in result_of(kind, "a.toml", f"{part * 1000}a = 1".encode())[1]


@pytest.mark.parametrize(
    "form", ["# {}", 'description = "{}"', "description = '''\n{}'''", 'description = """\n{}"""']
)
def test_dots_outside_a_key_have_no_limit(form):
    assert result_of("scenario", "a.toml", f"{form.format('a.' * 1000)}\n{SCENARIO}".encode())[0] == 0

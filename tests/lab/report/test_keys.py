"""The scenarios that moot saves have names in place of keys, and still repeat their runs."""

import json
from base64 import b64encode
from pathlib import Path

import pytest

from moot.cli.lab.run_options import valid_scenario
from moot.lab.language.keys import key_alias, key_of, key_words, without_keys
from moot.lab.report.own_files import sealed
from moot.lab.runs.scenario_file import dump, load
from tests.cli.commands import moot

OLD, NEW = (b64encode(bytes([number]) * size).decode() for number, size in ((251, 16), (255, 32)))
STEPS = f'step = [{{ do = ["key install {NEW}", "key use {NEW}", "key remove {OLD}"] }}]\n'
SCENARIO = f'name = "k"\ncluster = {{ size = 3, keys = ["{OLD}"] }}\n{STEPS}expect = [{{ check = "same-keys" }}]\n'
SAVED = Path("out/k-simulator-1.toml")


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("out").mkdir()
    Path("k.toml").write_text(SCENARIO)


def report() -> str:
    done = moot("lab", "run", "k.toml", "--sim", "--jobs", "1", "-v", "--report", "out")
    assert done.returncode == 0, done.stderr
    return done.stdout


def files_with_keys() -> list[str]:
    files = [file for file in Path("out").rglob("*") if file.is_file()]
    return [file.name for file in files if OLD in file.read_text() or NEW in file.read_text()]


def test_a_report_has_no_key_and_gives_the_same_verdict_again() -> None:
    verdict = f"3 members with the keyring [{key_alias(NEW)}]"
    assert verdict in report()
    assert files_with_keys() == []
    assert verdict in moot("lab", "judge", str(SAVED.with_suffix(".jsonl")), "-v").stdout
    assert verdict in moot("lab", "run", str(SAVED), "--sim", "--jobs", "1", "-v").stdout


def test_a_key_in_the_description_gets_its_name_too() -> None:
    Path("k.toml").write_text(f'description = "Rotates to {NEW}."\n{SCENARIO}')
    report()
    assert files_with_keys() == []
    assert f"Rotates to {key_alias(NEW)}." in SAVED.read_text()


def test_a_second_report_replaces_a_copy_with_keys_and_accepts_one_with_a_comment() -> None:
    SAVED.write_text(sealed(dump(load(SCENARIO))))
    report()
    assert files_with_keys() == []
    SAVED.write_text(SAVED.read_text() + "# mine\n")
    report()
    assert SAVED.read_text().endswith("# mine\n")


@pytest.mark.slow
def test_a_finding_has_no_key() -> None:
    Path("k.toml").write_text(SCENARIO.replace(f"key use {NEW}", f"key use {OLD}"))
    moot("lab", "shrink", "k.toml", "--jobs", "1", "--out", "out/small.toml")
    assert key_alias(OLD) in Path("out/small.toml").read_text()
    assert files_with_keys() == []


def test_a_key_that_also_has_a_name_gets_that_name() -> None:
    scenario = load(SCENARIO.replace(OLD, "old", 1).replace(OLD, b64encode(key_of("old")).decode()))
    assert key_words(without_keys(scenario)) == ["old", key_alias(NEW), key_alias(NEW), "old"]


@pytest.mark.parametrize("program", ["consul", "serf"])
def test_a_name_means_the_key_in_a_configuration(program: str) -> None:
    Path("keyring").write_text(json.dumps([OLD]))
    first = {"consul": {"encrypt": OLD}, "serf": {"keyring_file": str(Path("keyring").absolute())}}[program]
    Path("old.json").write_text(json.dumps(first))
    Path("new").mkdir()
    Path("new/key.json").write_text(json.dumps({"encrypt_key" if program == "serf" else "encrypt": NEW}))
    steps = STEPS.replace('"] }]', '", "restart 1 config new"] }]')
    scenario = load(f'name = "k"\ncluster = {{ program = "{program}", config = "old.json" }}\n{steps}')
    SAVED.write_text(dump(without_keys(scenario), SAVED.parent))
    assert files_with_keys() == []
    assert key_words(valid_scenario(str(SAVED), None)) == [NEW, NEW, OLD]

"""A saved scenario finds its files in another checkout."""

from pathlib import Path

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from moot.cli.main import cli
from moot.common.errors import ConfigError
from moot.lab.language.scenario import Scenario
from moot.lab.report.report import write_report
from moot.lab.runs import library
from moot.lab.runs.scenario_file import dump
from tests.lab.report.test_report import failed_run

FILES = {
    "ring.toml": 'command = "sleep 60 $config"',
    "ring.conf": "",
    "tests/checks.py": "from moot.lab import checker, passed\n@checker\ndef fine(run): return passed('fine')",
    "case.toml": """
        name = "case"
        cluster = { size = 2, program = "ring.toml", config = "ring.conf", binary = "/bin/sleep" }
        step = [{ do = ["add 1 ring.toml config ring.conf", "restart 1 config ring.conf"] }]
        expect = [{ check = "tests/checks.py:fine" }]
    """,
}


@pytest.fixture
def project(tmp_path: Path) -> Path:
    folder = tmp_path / "ci"
    (folder / "tests").mkdir(parents=True)
    for name, text in FILES.items():
        (folder / name).write_text(text)
    return folder


def load(file: Path, program: Path | None = None) -> Scenario:
    return library.scenario(str(file), import_checkers=True, program=str(program) if program else None)


def save_report(project: Path) -> Path:
    """Returns the report's scenario."""
    result = replace(failed_run(), scenario=load(project / "case.toml"))
    return write_report([result], project / "report").with_suffix(".toml")


def test_a_report_moves_with_its_project(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(project)
    saved = save_report(project)
    assert f"<code>moot lab run report/{saved.name} " in saved.with_suffix(".html").read_text()
    laptop = project.rename(project.with_name("laptop"))
    assert load(laptop / "report" / saved.name) == load(laptop / "case.toml")
    assert 'binary = "/bin/sleep"' in (laptop / "report" / saved.name).read_text()


def test_a_scenario_can_be_saved_behind_a_symbolic_link(project: Path, tmp_path: Path) -> None:
    (tmp_path / "disk" / "large").mkdir(parents=True)
    (project / "findings").symlink_to(tmp_path / "disk" / "large")
    scenario, file = load(project / "case.toml"), project / "findings" / "one.toml"
    file.write_text(dump(scenario, file.parent))
    assert load(file) == scenario


def test_a_link_within_the_project_can_lead_elsewhere_in_another_checkout(project: Path, tmp_path: Path) -> None:
    cache = (project / "tests").rename(tmp_path / "cache")
    (project / "tests").symlink_to(cache)
    saved = save_report(project)
    assert load(saved) == load(project / "case.toml")
    (project / "tests").unlink()
    cache.rename(project / "tests")
    assert load(saved) == load(project / "case.toml")


def test_a_project_can_be_named_through_a_link(project: Path, tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(project)
    assert 'program = "../ring.toml"' in save_report(tmp_path / "link").read_text()


@pytest.mark.slow
def test_a_report_without_its_project_needs_only_the_recipe(project: Path, tmp_path: Path) -> None:
    saved = save_report(project)
    moved = saved.parent.rename(tmp_path / "download") / saved.name
    with pytest.raises(ConfigError, match=r"(?s)cannot find .*ring\.toml.*moved without its project.*--program"):
        load(moved)
    assert load(moved, project / "ring.toml") == load(project / "case.toml")
    output = CliRunner().invoke(cli, ["lab", "validate", str(moved), "--program", str(project / "ring.toml")]).output
    assert "cannot find" not in output


def test_another_program_does_not_move_the_files_of_a_recipe_that_exists(project: Path, tmp_path: Path) -> None:
    (project / "ring.conf").rename(tmp_path / "ring.conf")
    with pytest.raises(ConfigError, match=r"(?s)cannot find .*ring\.conf.*correct its paths"):
        load(project / "case.toml", tmp_path / "other.toml")


def test_the_clients_of_moot_need_no_recipe(tmp_path: Path) -> None:
    file = tmp_path / "clients.toml"
    file.write_text('name = "c"\ncluster = { size = 3, pool = "nomad", clients = 1 }\nstep = [{ do = "kill 3" }]')
    assert load(file).cluster.clients == 1

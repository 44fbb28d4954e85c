"""The runner behind `make findings`, and the wording of its page. No real program runs here."""

import json
import sys
from pathlib import Path

import msgspec
import pytest

from bench.findings import runner
from bench.findings.page import Cell, load_cell, render
from bench.findings.plan import EXAMPLES, PROGRAMS, ROOT, SCENARIOS, Job, plan
from bench.findings.reports import TITLES
from bench.findings.symptoms import SYMPTOMS
from moot.lab.checks.results import Result
from moot.lab.checks.selection import IMPLICIT_CHECKS
from moot.lab.checks.verdicts import Evidence, failed, inconclusive, passed
from moot.lab.history.history import History
from moot.lab.history.records import Ended, Life, LifeEvent, Record, Seen
from moot.lab.language.goals import Agreed
from moot.lab.language.scenario import Expect, Wait
from moot.lab.language.views import Status
from moot.lab.programs.catalog import look_up
from moot.lab.runs import library

PROGRAM = {program.name: program for program in PROGRAMS}
SCENARIO = library.scenario("servers-return")
FAKE_MOOT = """
import pathlib, sys
pathlib.Path(sys.argv[-1], "run.jsonl").touch()
print('{"runs": [{"outcome": "failed"}]}')
"""


def jobs_of(program: str, folder: Path, runs: int = 1) -> list[Job]:
    return plan(SCENARIO, PROGRAM[program], "1.2.3", runs, folder)


def store(job: Job, output: str) -> None:
    job.folder.mkdir(parents=True)
    (job.folder / runner.OUTPUT).write_text(output)


def test_only_runs_without_a_result_are_performed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "MOOT", (sys.executable, "-c", FAKE_MOOT))
    monkeypatch.setattr(runner, "START_INTERVAL", 0.0)
    finished, unsupported, interrupted, failed, without_report, _ = jobs = jobs_of("consul", tmp_path, 6)
    store(finished, '{"runs": [{"outcome": "passed"}]}')
    (finished.folder / "run.jsonl").touch()
    store(unsupported, '{"runs": [{"outcome": "skipped"}]}')
    store(interrupted, "")
    store(failed, '{"runs": [{"outcome": "inconclusive", "error": "the run was interrupted"}]}')
    (failed.folder / "run.jsonl").touch()
    store(without_report, '{"runs": [{"outcome": "passed"}]}')
    lines: list[str] = []
    runner.run_missing(jobs, 1.0, 60.0, lines.append)
    assert lines[0] == "2 of 6 runs have a result already"
    outcomes = [summary.outcome for summary in map(runner.summary_of, jobs) if summary]
    assert outcomes == ["passed", "skipped", "failed", "failed", "failed", "failed"]


def test_the_time_limit_aborts_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "MOOT", (sys.executable, "-c", "import time; time.sleep(30)"))
    (job,) = jobs_of("consul", tmp_path)
    lines: list[str] = []
    runner.run_missing([job], 1.0, 0.2, lines.append)
    assert (lines[-1], runner.summary_of(job)) == ("the time limit has passed", None)


def test_a_new_version_or_changed_steps_need_new_runs_but_a_new_description_does_not(tmp_path: Path) -> None:
    def folder(version: str = "1", **changes: object) -> Path:
        return plan(msgspec.structs.replace(SCENARIO, **changes), PROGRAM["consul"], version, 1, tmp_path)[0].folder

    assert folder(description="Another description.") == folder()
    assert len({folder(), folder("2"), folder(steps=SCENARIO.steps[1:])}) == 3


def test_the_longest_run_that_fits_starts_first(tmp_path: Path) -> None:
    waiting = [*jobs_of("serf", tmp_path), *jobs_of("nomad", tmp_path)]
    serf, nomad = waiting
    assert runner.next_job(waiting, [], 0.0) == nomad
    assert runner.next_job(waiting, [nomad], nomad.cores + 1.1 * serf.cores) == serf
    assert runner.next_job(waiting, [nomad], nomad.cores) is None


@pytest.mark.parametrize(("program", "seconds"), [("serf", 75), ("nomad", 300)])
def test_a_wait_without_a_limit_counts_towards_the_length_of_a_run(
    program: str, seconds: float, tmp_path: Path
) -> None:
    waiting = msgspec.structs.replace(SCENARIO, steps=(Wait(until=Agreed()),), settle=0.0)
    (job,) = plan(waiting, PROGRAM[program], "1", 1, tmp_path)
    assert job.seconds == seconds


def result_ending_with(status: Status) -> Result:
    """A run that ends with one member listing the other with this status."""
    records: list[Record] = [
        Life(0.0, "a", LifeEvent.STARTED),
        Life(0.0, "b", LifeEvent.STARTED),
        Seen(1.0, "a", "b", status),
        Ended(9.0),
    ]
    verdicts = {Status.ALIVE: passed("views agreed"), Status.NONE: inconclusive("too early")}
    verdict = verdicts.get(status, failed("views did not agree", [Evidence(8.0, f"b is {status}")]))
    return Result(SCENARIO, History(["a", "b"], records=records), ((Expect(check="convergence"), verdict),))


def page_of(program: str, *statuses: Status) -> str:
    return render([Cell(jobs_of(program, Path())[0], [result_ending_with(status) for status in statuses])])


def test_a_finding_has_its_command_and_the_number_of_runs_that_show_its_symptom() -> None:
    page = page_of("consul", Status.LEAVING, Status.FAILED, Status.ALIVE)
    assert "| [A healthy member can stay leaving](#a-healthy-member-can-stay-leaving) | Consul 1.2.3 |" in page
    assert "\nmoot lab run servers-return --program consul\n" in page
    assert "| Consul 1.2.3 | 1 of 3 | [Consul server got stuck in " in page
    assert "after maintenance](https://github.com/hashicorp/consul/issues/13379) |" in page
    assert "| **2 failed**, 1 passed |" in page


def test_each_report_of_a_program_has_a_title() -> None:
    programs = [look_up(program.name) for program in (*PROGRAMS, *EXAMPLES.values())]
    assert {problem.link for program in programs for problem in program.published_problems} == set(TITLES)


def test_an_issue_is_not_linked_for_another_program() -> None:
    assert "| Nomad 1.2.3 | 1 of 1 |  |" in page_of("nomad", Status.LEAVING)


def test_a_failure_with_another_symptom_is_listed_apart() -> None:
    page = page_of("consul", Status.FAILED)
    assert "on Consul 1.2.3: views did not agree (`convergence`)." in page
    assert "leaving" not in page


def test_an_inconclusive_run_is_no_finding() -> None:
    page = page_of("consul", Status.ALIVE, Status.NONE)
    assert "| 1 inconclusive, 1 passed |" in page
    assert "| finding |" not in page
    assert "## Other failures" not in page


def test_an_unsupported_scenario_is_shown_as_skipped(tmp_path: Path) -> None:
    (job,) = jobs_of("alertmanager", tmp_path)
    store(job, json.dumps({"runs": [{"outcome": "skipped"}]}))
    assert "| skipped |" in render([load_cell([job])])


def test_each_symptom_belongs_to_a_checker_of_a_scenario_that_is_run() -> None:
    scenarios = [library.scenario(name) for name in (*SCENARIOS, *(str(ROOT / file) for file in EXAMPLES))]
    checks = {(scenario.name, expect.name) for scenario in scenarios for expect in scenario.expects}
    checks |= {(scenario.name, check) for scenario in scenarios for check in IMPLICIT_CHECKS}
    assert {(symptom.scenario, symptom.check) for symptom in SYMPTOMS} <= checks

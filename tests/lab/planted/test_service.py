"""The built-in scenarios find each bug that is planted in `service.py`, and pass its correct variants."""

import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple

import msgspec
import pytest

from moot.lab.checks.results import RunOutcome
from moot.lab.checks.verdicts import Outcome
from moot.lab.history.history import History
from moot.lab.history.records import Listing, Overload
from moot.lab.runs import library
from moot.lab.runs.library import history_of
from tests.lab.planted import service
from tests.support.processes import MOOT, Piped, within

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("user_namespaces", "own_state_folder")]
BUGS_AT_ONCE = 12
SCENARIOS_AT_ONCE = 6
"""For each variant. With many more clusters, the processes of other tests take too long to start."""
ATTEMPTS = 3
RECIPE = """
command = ["$python", "-IS", "{service}", "{variant}", "$name", "$host", "$peer"]
ports.gossip = 7000
ports.http = 8000
time_factor = 0.25

[operations]
leave.signal = "SIGINT"
join.http = "POST /join/$target_host"
force-leave.http = "POST /force-leave/$member"
prune.http = "POST /prune/$member"

[members]
http = "GET /members"
name = "name"
address = "host"
{statuses}
"""
NO_STATUS = ""
ANY_STATUS = 'status = "status"'
WITH_LEFT = 'status = "status"\nstatuses.left = "left"'


class Bug(NamedTuple):
    """A variant of the service, a scenario that it must fail, and the name of the symptom."""

    variant: type[service.Member]
    scenario: str
    symptom: str


BUGS = [  # the longest runs come first
    Bug(service.NeverReconnects, "servers-return", "running-as-failed"),
    Bug(service.FreezesItsList, "new-address", "running-as-failed"),
    Bug(service.KeepsSuspecting, "new-address", "running-as-suspect"),
    Bug(service.SplitsAfterRecovery, "new-address", "running-as-failed"),
    Bug(service.KeepsLeftMember, "leave-twice", "left-as-alive"),
    Bug(service.HasNoLeft, "leave-twice", "left-as-failed"),
    Bug(service.KeepsOldAddress, "new-address", "running-as-old-address"),
    Bug(service.NeverDetects, "dark-host", "dead-as-alive"),
    Bug(service.OneIsBlind, "dark-host", "dead-as-alive"),
    Bug(service.DetectsLate, "dark-host", "dead-as-alive"),
    Bug(service.Resurrects, str(Path(__file__).with_name("crash.toml")), "dead-as-alive"),
    Bug(service.FailsHealthyMembers, "dark-host", "running-as-failed"),
    Bug(service.ShowsHealthyMembersAsLeft, "dark-host", "running-as-left"),
    Bug(service.DropsHealthyMember, "dark-host", "running-as-unlisted"),
    Bug(service.EmptiesItsList, "dark-host", "running-as-unlisted"),
    Bug(service.InventsMember, "dark-host", "nonexistent-as-alive"),
    Bug(service.NoUnexpectedExits, "dark-host", "running-as-exited"),
]


# the parts of `moot lab run --json` that the tests read


class Symptom(msgspec.Struct):
    name: str


class Evidence(msgspec.Struct):
    text: str
    symptom: Symptom | None


class Check(msgspec.Struct):
    check: str
    outcome: Outcome
    summary: str
    evidence: list[Evidence]


class Run(msgspec.Struct):
    scenario: str
    outcome: RunOutcome
    reason: str
    checks: list[Check]

    @property
    def symptoms(self) -> set[str]:
        failures = [verdict for verdict in self.checks if verdict.outcome is Outcome.FAILED]
        return {found.symptom.name for verdict in failures for found in verdict.evidence if found.symptom}


class Output(msgspec.Struct):
    runs: list[Run]


class Report(NamedTuple):
    run: Run
    folder: Path

    def history(self) -> History:
        return history_of(self.folder / f"{self.run.scenario}-real-1.jsonl")

    def is_spoiled(self) -> bool:
        """Whether the run may be undecided, or a process slow to start, only because the machine was overloaded."""
        if self.run.symptoms == {"sent-as-late"}:
            return True
        outcomes = {verdict.outcome for verdict in self.run.checks}
        is_undecided = self.run.outcome is RunOutcome.INCONCLUSIVE or Outcome.INCONCLUSIVE in outcomes
        return is_undecided and bool(self.history().of(Overload))


def run_once(parent: Path, variant: type[service.Member], statuses: str, scenarios: list[str]) -> list[Report]:
    folder = Path(mkdtemp(prefix=f"{variant.__name__}-", dir=parent))
    recipe = folder / "service.toml"
    recipe.write_text(RECIPE.format(service=service.__file__, variant=variant.__name__, statuses=statuses))
    options = [f"--program={recipe}", f"--report={folder / 'report'}", f"--jobs={SCENARIOS_AT_ONCE}", "--json"]
    done = subprocess.run([*MOOT, "lab", "run", *scenarios, *options], capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    runs = msgspec.json.decode(done.stdout, type=Output).runs
    results = {run.outcome for run in runs}
    assert done.returncode == (1 if RunOutcome.FAILED in results else 2 if RunOutcome.INCONCLUSIVE in results else 0)
    return [Report(run, folder / "report") for run in runs]


def run(parent: Path, variant: type[service.Member], statuses: str, *scenarios: str) -> list[Report]:
    """Run scenarios, and repeat those that an overload has spoiled."""
    files = {library.scenario(path).name: path for path in scenarios if path.endswith(".toml")}
    reports = {report.run.scenario: report for report in run_once(parent, variant, statuses, list(scenarios))}
    for _ in range(ATTEMPTS - 1):
        if spoiled := [files.get(name, name) for name, report in reports.items() if report.is_spoiled()]:
            reports |= {report.run.scenario: report for report in run_once(parent, variant, statuses, spoiled)}
    return list(reports.values())


def test_each_planted_bug_fails_its_scenario(tmp_path: Path) -> None:
    with ThreadPoolExecutor(BUGS_AT_ONCE) as threads:
        reports = threads.map(lambda bug: run(tmp_path, bug.variant, WITH_LEFT, bug.scenario)[0], BUGS)
    missed = [
        f"{bug.variant.__name__} lacks {bug.symptom}: {report}"
        for bug, report in zip(BUGS, reports, strict=True)
        if report.run.outcome is not RunOutcome.FAILED or bug.symptom not in report.run.symptoms
    ]
    assert not missed, "\n".join(missed)


def test_correct_variants_pass_all_scenarios_that_apply(tmp_path: Path) -> None:
    with ThreadPoolExecutor() as threads:
        variants = [
            threads.submit(run, tmp_path, service.Quirky, WITH_LEFT, "--all"),
            threads.submit(run, tmp_path, service.ListsOnlyLive, NO_STATUS, "--all"),
            threads.submit(
                run, tmp_path, service.HasNoLeft, ANY_STATUS, "leave-twice", "rolling-restart", "force-leave"
            ),
        ]
    reports = [report for variant in variants for report in variant.result()]
    wrong = [str(report) for report in reports if report.run.outcome not in (RunOutcome.PASSED, RunOutcome.SKIPPED)]
    assert not wrong, "\n".join(wrong)
    skipped = {report.run.scenario for report in reports if report.run.outcome is RunOutcome.SKIPPED}
    assert skipped.isdisjoint(bug.scenario for bug in BUGS)


def test_a_list_that_hangs_is_reported_with_its_member_and_the_history(tmp_path: Path) -> None:
    (report,) = run_once(tmp_path, service.Hangs, WITH_LEFT, ["partition-heals"])
    assert report.run.outcome is RunOutcome.FAILED
    assert service.ODD_ONE in report.run.reason
    assert [gap.is_readable for gap in report.history().of(Listing) if gap.agent == service.ODD_ONE][-1] is False
    assert (report.folder / "partition-heals-real-1.html").exists()


def test_a_search_finds_a_planted_bug_and_keeps_it_after_ctrl_c(tmp_path: Path) -> None:
    recipe = tmp_path / "service.toml"
    recipe.write_text(
        RECIPE.format(service=service.__file__, variant=service.NoUnexpectedExits.__name__, statuses=WITH_LEFT)
    )
    with Piped(*MOOT, "lab", "explore", f"--program={recipe}", f"--out={tmp_path}", "--jobs=4") as search:
        assert within(240.0, lambda: any(tmp_path.glob("running-as-exited*.toml")))
        os.kill(search.pid, signal.SIGINT)
        code, errors = search.finish()
    assert code == 130, errors
    found = next(tmp_path.glob("running-as-exited*.toml"))
    assert library.scenario(str(found)).cluster.programs == [str(recipe)]
    assert list((tmp_path / f"{found.stem}-report").glob("*.html"))

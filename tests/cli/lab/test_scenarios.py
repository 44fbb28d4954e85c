"""`moot lab` in the simulator: scenarios, histories, verdicts as exit codes, searches and traces."""

import itertools
import json
import os
import re
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NoReturn

import pytest
from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.gossip.serf.membership import Membership
from moot.gossip.swim.core import Swim
from moot.lab.checks.builtin.steps import GoalsReached
from moot.lab.checks.results import Result, Trial
from moot.lab.checks.verdicts import Evidence, failed
from moot.lab.cluster.client import Cluster
from moot.lab.cluster.discovery import running_clusters
from moot.lab.history.records import FaultBegan, Seen
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language.errors import ClusterError
from moot.lab.language.scenario import RandomFaults
from moot.lab.language.spec import PROCESSES_MAX, ClusterSpec
from moot.lab.runs import library
from moot.lab.runs.library import run_names
from moot.lab.runs.scenario_file import load
from moot.lab.runs.simulated import run, run_trial
from moot.lab.runs.workers import workers
from moot.lab.search.search import Search
from tests.cli.commands import moot
from tests.support.processes import MOOT, TIMEOUT, Child, Piped, is_running, ps, start, until

SOUND = """
name = "sound"
[cluster]
size = 3
[[step]]
until = "agreed"
[[expect]]
check = "goals-reached"
"""
MUST_FAIL = SOUND + "must_fail = true\n"
IDLE = 'name = "idle"\n[[expect]]\ncheck = "detection"'
HASTY = """
name = "hasty"
settle = "10s"
cluster = {size = 4}
[[step]]
at = "2s"
do = ["loss 5%", "event deploy"]
[[step]]
after = "4s"
do = "kill 3"
[[expect]]
check = "detection"
within = "100ms"
"""
"""No member can detect a crash that fast."""


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A directory with scenarios, in which the commands run."""
    monkeypatch.chdir(tmp_path)
    for name, text in {"sound": SOUND, "failed": MUST_FAIL, "hasty": HASTY, "idle": IDLE}.items():
        Path(f"{name}.toml").write_text(text)
    Path("undecided.toml").write_text(SOUND + '[[expect]]\ncheck = "detection"\n')
    Path("bad.toml").write_text(SOUND.replace('"agreed"', '"happy"'))


def lab_prints(code: int, *arguments: str) -> str:
    """The output of a command that must exit with this code."""
    done = moot("lab", *arguments)
    assert done.returncode == code, done
    return done.stdout


# scenarios and histories


def test_the_library_is_listed_and_printed() -> None:
    assert [entry["name"] for entry in json.loads(lab_prints(0, "list", "--json"))] == list(library.names())
    _, *rows = (line.split()[:3] for line in lab_prints(0, "list").splitlines())
    assert [row[0] for row in rows] == library.names()
    assert ["prune-live-ghost", "5", "An"] in rows
    assert lab_prints(0, "show", "tcp-cut") == library.text("tcp-cut")


def test_validate_reports_mistakes_with_line_and_key() -> None:
    done = moot("lab", "validate", "--sim", "sound.toml", "bad.toml", "missing.toml")
    assert done.returncode == 1
    assert done.stdout == "sound.toml: sound, 3 members, 1 step, 0 operations, 1 check\n"
    assert "bad.toml:6: step.1.until: " in done.stderr
    assert "missing.toml: No such file" in done.stderr


@pytest.mark.slow
def test_validate_warns_if_a_step_adds_a_recipe_with_the_name_of_another() -> None:
    for folder in ("db", "app"):
        Path(folder).mkdir()
        Path(folder, "recipe.toml").write_text('command = "sleep 600"')
    steps = 'step = [{ do = "add 1 app/recipe.toml" }]'
    Path("two.toml").write_text(f'name = "two"\ncluster.program = "db/recipe.toml"\n{steps}')
    assert "count as one program" in moot("lab", "validate", "two.toml").stderr


@pytest.mark.slow
def test_expected_results_exit_with_0() -> None:
    printed = lab_prints(0, "run", "sound.toml", "--sim", "--repeat", "2", "--seed", "3", "--verbose")
    for expected in (
        "PASSED sound (simulator, seed 3)\n  PASSED  goals-reached: ",
        f"digest  {run(load(SOUND), 3).digest}",
        "\n\nPASSED sound (simulator, seed 4)",
        "\n\n2 passed\n",
    ):
        assert expected in printed
    answer = json.loads(lab_prints(0, "run", "sound.toml", "--sim", "--json"))
    assert (answer["as_expected"], answer["runs"][0]["checks"][0]["outcome"]) == (True, "passed")


@pytest.mark.slow
def test_a_single_run_shows_its_timeline_and_only_verbose_and_json_show_all_of_it() -> None:
    steps = ", ".join(f'{{ after = "1s", do = "event e{number}" }}' for number in range(40))
    Path("long.toml").write_text(f'name = "long"\ncluster.size = 2\nstep = [{steps}]')

    def events(*options: str) -> list[int]:
        return list(map(int, re.findall(r"event e(\d+)", lab_prints(0, "run", "long.toml", "--sim", *options))))

    assert events("--report", "report") == [*range(15), *range(26, 40)]
    assert re.search(r"e14 by 1\n +\.\.\.  11 more rows", lab_prints(0, "judge", "report/long-simulator-1.jsonl"))
    assert events("--repeat", "2") == []
    assert events("--repeat", "2", "--verbose") == events("--repeat", "2", "--json") == [*range(40), *range(40)]


NO_CRASH = "no member crashed. Add a step such as `kill 3`, or remove this check."


@pytest.mark.parametrize(
    ("name", "code", "expected"),
    [
        ("failed", 1, r"FAILED sound \(simulator, seed 1\)\n  goals-reached: passed, although .*`must_fail`\n"),
        ("undecided", 2, r"INCONCLUSIVE sound \(simulator, seed 1\)\n  detection: .+\n  \d other checks passed\n\n"),
        ("idle", 2, r"INCONCLUSIVE idle \(simulator, seed 1\)\n  detection: "),
        ("hasty", 1, r"FAILED hasty \(simulator, seed 1\)\n  detection: moot-\d "),
    ],
)
def test_unexpected_results_exit_with_1_and_missing_ones_with_2(name: str, code: int, expected: str) -> None:
    assert re.match(expected, lab_prints(code, "run", f"{name}.toml", "--sim"))


def test_a_passed_run_says_so_if_its_end_was_not_judged() -> None:
    steps = '[[step]]\ndo = "loss 20%"\n[[expect]]\ncheck = "accuracy"\n'
    Path("noisy.toml").write_text(f'name = "noisy"\nsettle = "5s"\ncluster = {{ size = 3 }}\n{steps}')
    note = run(load(Path("noisy.toml").read_text()), 1).unchecked_end
    assert f". However, {note}\n" in lab_prints(0, "run", "noisy.toml", "--sim")
    assert f"  note    {note}\n" in lab_prints(0, "run", "noisy.toml", "--sim", "-v")


def test_json_has_the_symptom_of_each_piece_of_evidence(monkeypatch: pytest.MonkeyPatch) -> None:
    evidence = Evidence(1.0, "a lists b as leaving", symptom=Symptom("a", "b", Truth.RUNNING, Claim.LEAVING))
    monkeypatch.setattr(GoalsReached, "judge", lambda *_: failed("wrong", [evidence]))
    (result,) = json.loads(lab_prints(1, "run", "sound", "--sim", "--json"))["runs"]
    assert (result["outcome"], result["reason"]) == ("failed", "goals-reached: a lists b as leaving")
    assert result["checks"][0]["evidence"][0]["symptom"] == {
        "observer": "a",
        "subject": "b",
        "truth": "running",
        "claim": "leaving",
        "name": "running-as-leaving",
    }


def test_an_exception_in_the_engine_fails_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(self: Swim, *_: object) -> None:
        raise AssertionError("planted")

    monkeypatch.setattr(Swim, "on_packet", broken)
    assert "FAILED dead-seed (simulator, seed 1)\n  AssertionError in broken: planted" in lab_prints(
        1, "run", "dead-seed", "--sim"
    )
    assert "crash-AssertionError-in-broken.toml" in lab_prints(1, "explore", "dead-seed", "--seeds=1", "--jobs=1")


def test_an_exception_in_a_checker_is_an_error_and_no_finding(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(GoalsReached, "judge", lambda *_: {"": 0}["planted"])
    assert re.search(r"goals-reached: .* KeyError: 'planted'", lab_prints(2, "run", "sound", "--sim"))
    assert "(1 invalid), 0 findings" in lab_prints(2, "explore", "sound", "--seeds=1", "--jobs=1")


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
@pytest.mark.parametrize(
    ("text", "options", "reason"),
    [
        ('step = [{ do = "cut 1 port http" }]', [], "cannot select a port"),
        ('step = [{ do = "cut 1 port http" }]', ["--sim"], "cannot select a port"),
        ('step = [{ do = "kill leader" }]', [], "no member has a value `leader`"),
        ('step = [{ do = "clock 1 +1s" }]', ["--program=idle.toml", "--network=loopback"], "cannot affect idle"),
        ('cluster.program = "idle.toml"', ["--sim"], "cannot run idle"),
        ('cluster.program = "idle.toml"\nexpect = [{ check = "same-value" }]', [], "no recipe defines the value"),
        ('cluster.size = 1\nstep = [{ random = ["partition"], for = 5 }]', ["--sim"], "too small"),
        ("cluster.size = 2000", [], "use the simulator"),
    ],
)
def test_validate_and_run_refuse_the_same_files(text: str, options: list[str], reason: str) -> None:
    Path("idle.toml").write_text('command = "sleep 600"')
    Path("mine.toml").write_text(f'name = "mine"\n{text}')
    validated, ran = (moot("lab", command, "mine.toml", *options) for command in ("validate", "run"))
    assert (validated.returncode, ran.returncode) == (1, 2)
    assert reason in validated.stderr
    assert reason in ran.stdout + ran.stderr


def test_a_run_that_could_not_start_is_in_its_report(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fails(*_: object, **__: object) -> NoReturn:
        raise ClusterError("no free addresses")

    monkeypatch.setattr(Cluster, "start", fails)
    printed = lab_prints(2, "run", "tcp-cut", "--report", str(tmp_path))
    assert "INCONCLUSIVE tcp-cut (real, seed 1)\n  no free addresses" in printed
    for file, expected in (
        ("junit.xml", 'errors="1"'),
        ("junit.xml", "no free"),
        ("index.html", "no free addresses"),
    ):
        assert expected in (tmp_path / file).read_text()


def test_a_new_scenario_runs_and_overwrites_nothing() -> None:
    assert "wrote mine.toml" in lab_prints(0, "new", "mine")
    lab_prints(0, "validate", "mine.toml", "--sim")
    lab_prints(0, "run", "mine", "--sim")
    examples = re.sub(r"^# (\[|\w+ = )", r"\1", Path("mine.toml").read_text(), flags=re.MULTILINE)
    assert load(examples).cluster.settings
    assert "sound.toml already exists" in moot("lab", "new", "sound").stderr
    assert Path("sound.toml").read_text() == SOUND


def test_a_built_in_scenario_mentions_the_file_that_it_hides() -> None:
    Path("tcp-cut.toml").write_text(SOUND)
    done = moot("lab", "show", "tcp-cut")
    assert done.stdout != SOUND
    assert "to use your file, write tcp-cut.toml" in done.stderr


@pytest.mark.slow
def test_a_resized_run_is_repeated_from_its_report() -> None:
    done = moot("lab", "run", "partition-heals", "--sim", "--size", "8", "--report", "out")
    assert "PASSED partition-heals with 8 members (simulator, seed 1)" in done.stdout
    assert "has sides of 4 and 4 members" in done.stderr
    assert lab_prints(0, "run", "out/partition-heals-with-8-members-simulator-1.toml", "--sim") == done.stdout


def test_an_interrupted_simulation_reports_all_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted_second(trial: Trial, **_: object) -> Result:
        if trial.seed == 2:
            signal.raise_signal(signal.SIGTERM)
        return run_trial(trial)

    monkeypatch.setattr("moot.cli.lab.scenarios.run_trial", interrupted_second)
    printed = lab_prints(143, "run", "sound", "--sim", "--repeat", "3", "--jobs", "1", "--report", "out")
    assert "1 passed, 2 inconclusive" in printed
    assert Path("out/index.html").read_text().count("interrupted") == 2
    assert 'errors="2"' in Path("out/junit.xml").read_text()


def test_a_history_without_a_scenario_needs_one() -> None:
    history = replace(run(load(SOUND), 1).history, scenario="")
    Path("saved.jsonl").write_text("".join(f"{line}\n" for line in history.dump()))
    error = moot("lab", "judge", "saved.jsonl").stderr
    assert "saved.jsonl was not recorded from a scenario" in error
    assert "`moot cluster save saved.toml`, and then `moot lab judge saved.jsonl`" in error
    lab_prints(0, "judge", "saved.jsonl", "--scenario", "sound")
    Path("saved.toml").write_text(SOUND)
    lab_prints(0, "judge", "saved.jsonl")


def test_a_scenario_may_begin_with_a_byte_order_mark() -> None:
    Path("marked.toml").write_text(SOUND, "utf-8-sig")
    assert library.scenario("marked.toml").name == "sound"


def test_a_saved_history_is_judged_again() -> None:
    history = Path("sound.jsonl")
    history.write_text("".join(f"{line}\n" for line in run(load(SOUND), 1).history.dump()))
    assert "PASSED sound (simulator, seed 1)" in lab_prints(0, "judge", str(history))
    failed = moot("lab", "judge", str(history), "--scenario", "failed.toml", "--report", "out")
    assert failed.returncode == 1
    assert Path(failed.stderr.partition("before you publish it): ")[2].strip()).is_file()
    Path("sound.toml").unlink()
    assert "--scenario" in moot("lab", "judge", str(history)).stderr
    history.write_text("nonsense\n")
    assert "line 1: not a history header" in moot("lab", "judge", str(history)).stderr


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("run", "give a scenario's name or file"),
        ("run nowhere", "there is no scenario nowhere; choose from broken-link, "),
        ("run prune-live-gost", "there is no scenario prune-live-gost; did you mean prune-live-ghost?"),
        ("run nowhere.toml", "nowhere.toml: No such file"),
        ("run tcp-cut --keep --repeat 2", "only with a single run"),
        ("run tcp-cut --sim --serf 2", "need real members; leave out --sim"),
        ("run tcp-cut --sim --speed 5", "--speed needs real members"),
        ("run sund", "there is no scenario sund; did you mean sound?"),
        ("run partition-heals --size 4", "partition-heals: cannot resize to 4 members: step 1: `4-6` names"),
        ("run tcp-cut --all", "a scenario's name or file, or --all"),
        ("trace dead-seed --from soon", "soon"),
        ("trace dead-seed --from 3s --to 2s", "--to"),
        ("trace dead-seed --member 99", "99"),
    ],
)
def test_wrong_usage_is_exit_code_2(arguments: str, expected: str) -> None:
    done = moot("lab", *arguments.split())
    assert done.returncode == 2
    assert expected in done.stderr


# real agents


@pytest.mark.parametrize(
    "cluster",
    [
        f"size = {PROCESSES_MAX + 1}",
        'pool = "nomad"\nprogram = "serf"',
        'program = "serf"\nislands = ["1-2"]\nlabels = ["east"]',
    ],
)
def test_clusters_that_cannot_have_real_agents_are_refused_before_the_start(cluster: str) -> None:
    with pytest.raises(ConfigError):
        load(f'name = "x"\n[cluster]\n{cluster}\n').cluster.check_for_processes()


def test_each_library_scenario_can_run_on_real_agents() -> None:
    for name in library.names():
        library.scenario(name).cluster.check_for_processes()


def test_the_quick_form_takes_the_same_steps_in_less_time() -> None:
    whole = library.scenario("random-faults")
    quick = library.quick(whole)
    assert (len(quick.steps), quick.settle) == (len(whole.steps), library.QUICK_SETTLE)
    assert [step.lasts for step in quick.steps if isinstance(step, RandomFaults)] == [library.QUICK_RANDOM]
    assert (quick.expects, quick.cluster) == (whole.expects, whole.cluster)
    assert library.quick(quick) == quick


def test_each_run_has_a_name_of_its_own() -> None:
    runs = [("a b", "real", 1), ("a b", "real", 2), ("a b", "real", 1)]
    assert run_names(runs) == ["a-b-real-1", "a-b-real-2", "a-b-real-1-again-1"]


# searches


@pytest.mark.slow
def test_a_failure_is_found_shrunk_and_reproduced() -> None:
    printed = lab_prints(1, "explore", "hasty.toml", "--from", "4", "--seeds", "3", "--jobs", "2")
    assert printed.startswith("moot, simulated: 3 runs (3 failed), 1 finding")
    assert "3 of 3 runs; this case in 6 of 6 repeats" in printed
    (reproduce,) = (line.split()[2:] for line in printed.splitlines() if "moot lab" in line)
    assert "\n  detection: " in lab_prints(1, *reproduce)
    small = json.loads(lab_prints(0, "shrink", "hasty.toml", "--jobs", "1", "--json"))
    assert (small["size"]["members"], small["size"]["operations"]) == (2, 1)
    assert small["name"] == "dead-as-alive-after-crash-temporarily"
    lab_prints(1, *small["command"].split()[2:])
    lab_prints(1, "shrink", "hasty.toml", "--jobs", "1", "--symptom", "left-as-alive")
    lab_prints(1, "shrink", "dead-seed", "--jobs", "1")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "stem"),
    [("explore --seeds=1", "findings/dead-as-alive-after-crash-temporarily"), ("shrink", "hasty-small")],
)
def test_a_search_never_replaces_an_earlier_result(command: str, stem: str) -> None:
    earlier = [Path(f"{stem}.toml"), Path(f"{stem}-2-report/summary.md")]
    for file in earlier:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("edited")
    assert f"moot lab run {stem}-3.toml" in moot("lab", *command.split(), "hasty.toml", "--jobs=1").stdout
    for out in (f"{stem}.toml", f"{stem}-2.toml"):
        assert "already exists" in moot("lab", "shrink", "hasty.toml", "--out", out).stderr
    assert [file.read_text() for file in earlier] == ["edited", "edited"]


@pytest.mark.slow
def test_generated_cases_find_a_planted_bug_which_is_then_known(monkeypatch: pytest.MonkeyPatch) -> None:
    options = ["explore", "--faults", "partition", "--seeds", "2", "--jobs", "1"]
    assert lab_prints(0, *options) == "moot, simulated: 2 runs (2 passed), 0 findings\n"
    monkeypatch.setattr(Membership, "choose_failed", lambda self: None)  # no member reconnects to failed ones
    findings = {each["name"]: each for each in json.loads(lab_prints(1, *options, "--json"))["findings"]}
    finding = findings["running-as-failed-after-cut"]
    assert finding["size"]["operations"] <= 3
    assert Path(finding["report"]).exists()
    Path("findings/known.txt").write_text("".join(f"{name}  # reported\n" for name in findings))
    assert re.search("known: running-as-failed.*; reported", lab_prints(0, *options))


@pytest.mark.slow
def test_a_search_that_stops_early_cancels_its_remaining_runs() -> None:
    with workers(2) as executor:
        *_, last = [executor.submit(time.sleep, 0.1) for _ in range(200)]
    assert last.cancelled()


@pytest.mark.slow
def test_sound_scenarios_and_expected_failures_are_not_findings() -> None:
    printed = lab_prints(0, "explore", "dead-seed", "--seeds", "4", "--jobs", "1")
    assert printed == "moot, simulated: 4 runs (4 passed), 0 findings\n"
    Path("expected.toml").write_text(HASTY + "must_fail = true")
    lab_prints(0, "explore", "expected.toml", "--seeds", "2", "--jobs", "1")


@pytest.mark.parametrize("command", ["run", "explore --seeds=1", "shrink"])
def test_a_command_names_and_runs_the_given_binary(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def start(spec: ClusterSpec, *_: object, **__: object) -> NoReturn:
        started.update(group.binary for group in spec.groups)
        raise ClusterError("no members are needed")

    started: set[str | None] = set()
    monkeypatch.setattr(Cluster, "start", start)
    monkeypatch.setattr("moot.lab.search.runners.START_TIME", 0.0)
    binary = Path("my-serf").absolute()
    binary.write_text("#!/bin/sh\necho Serf v7.7.7")
    binary.chmod(0o755)
    arguments = ["lab", *command.split(), "sound.toml", "--jobs=1", "--binary=my-serf"]
    assert "have no binary" in moot(*arguments).stderr
    assert moot(*arguments, "--program=serf").stderr.count(f"testing serf 7.7.7 ({binary})") == 1
    assert started == {str(binary)}


@pytest.mark.slow
@pytest.mark.parametrize("command", ["run --sim --repeat=3 --report=report", "explore --seeds=3"])
def test_a_broken_request_is_not_a_fix(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(*_: object, **__: object) -> NoReturn:
        raise ClusterError("out of order")

    Path("finding.toml").write_text('name = "finding"\nstep = [{ do = "force-leave 3 by 1", allow_failure = true }]')
    arguments = [*command.split(), "finding.toml", "--jobs=1"]
    lab_prints(0, *arguments)
    monkeypatch.setattr("moot.lab.session.simulator.SimulatedBackend.call", broken)
    assert re.search("`force-leave` never succeeded .*out of order", lab_prints(2, *arguments))
    if "--report" in command:
        assert Path("report/junit.xml").read_text().count("<error ") == 1
        assert '<h1>3 passed</h1><p class="open">Inconclusive: ' in Path("report/index.html").read_text()
        output = json.loads(moot("lab", *arguments, "--json").stdout)
        assert [run["outcome"] for run in output["runs"]] == ["passed"] * 3
        assert (output["as_expected"], len(output["unproven"])) == (False, 1)


def test_a_long_simulation_shows_its_progress_and_obeys_an_explicit_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    cpu_time = itertools.count()
    monkeypatch.setattr("time.thread_time", lambda: next(cpu_time))
    Path("long.toml").write_text('name = "long"\nsettle = "100s"')
    done = moot("lab", "run", "long.toml", "--sim", "--timeout=20")
    assert done.returncode == 2
    assert "took more than --timeout (20 s) to simulate" in done.stdout
    assert re.search(r"long \(seed 1\): simulated [\d.]+s of at least 100s", done.stderr)


def test_a_search_says_when_its_time_was_too_short() -> None:
    assert "try a longer --for" in moot("lab", "explore", "--jobs=1", "--for=1ms").stdout
    assert "--for" not in lab_prints(0, "explore", "sound.toml", "--jobs=1", "--for=1h", "--seeds=1")


def test_more_time_is_no_cure_once_all_seeds_have_run(monkeypatch: pytest.MonkeyPatch) -> None:
    def run_out_of_time(search: Search, *_: object, **__: object) -> None:
        list(search.run(60))
        search.is_out_of_time = True  # as happens while a finding is shrunk

    monkeypatch.setattr("moot.cli.lab.explore.follow", run_out_of_time)
    assert "--for" not in lab_prints(0, "explore", "sound.toml", "--jobs=1", "--seeds=1")


def test_an_exploration_with_inconclusive_runs_does_not_succeed() -> None:
    printed = lab_prints(2, "explore", "idle.toml", "--seeds", "2", "--jobs", "1")
    assert "first inconclusive run: idle (simulator, seed 1): detection: " in printed


@pytest.mark.parametrize(
    "command",
    ["explore --faults bogus", "explore --seeds 1 --out /dev/null/x", "run dead-seed --sim --report /dev/null/x"],
)
def test_an_error_of_the_lab_does_not_blame_the_program(command: str) -> None:
    lab_prints(2, *command.split())


def cpu_ticks(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().split()[13])


def workers_of(pid: int) -> list[int]:
    """The worker processes of a search."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return [int(child) for child in children if "spawn_main" in ps(int(child), "args")]


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.parametrize("target", ["interrupted search", "killed search", "killed worker"])
def test_a_search_and_its_workers_end_together(target: str) -> None:
    with Piped(*MOOT, "lab", "explore", "random-faults", "--seeds", "10000", "--jobs", "2") as search:
        until(lambda: len([pid for pid in workers_of(search.pid) if cpu_ticks(pid) > 100]) == 2, "two busy workers")
        pids = workers_of(search.pid)
        number = signal.SIGINT if target == "interrupted search" else signal.SIGKILL
        os.kill(pids[0] if target == "killed worker" else search.pid, number)
        code, errors = search.finish()
    expected = {"interrupted search": 130, "killed search": -signal.SIGKILL, "killed worker": 2}
    assert code == expected[target]
    assert "Traceback" not in errors
    if target == "killed worker":
        assert [line for line in errors.splitlines() if "0 findings" not in line] == [
            "moot: a worker process died; if memory ran out, try fewer --jobs"
        ]
    until(lambda: not any(map(is_running, pids)), "the end of all workers")


# Dask


@contextmanager
def dask(log: Path, module: str, *options: str) -> Iterator[Child]:
    """A scheduler or a worker."""
    command = [sys.executable, "-m", f"distributed.cli.{module}", "--no-dashboard", "--host", "127.88.0.1", *options]
    process = start(command, log)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


@pytest.mark.slow
@pytest.mark.live
def test_a_killed_dask_worker_only_delays_the_result(tmp_path: Path) -> None:
    address_file, logs = tmp_path / "scheduler.json", [tmp_path / "1", tmp_path / "2"]
    worker = ("dask_worker", "--scheduler-file", str(address_file), "--no-nanny", "--nthreads", "1")
    sweep = ["lab", "sweep", "hasty.toml", "--vary", "suspicion_mult=2..5", "--seeds", "12", "--json"]
    with (
        dask(tmp_path / "0", "dask_scheduler", "--scheduler-file", str(address_file), "--port", "0"),
        dask(logs[0], *worker) as first,
        dask(logs[1], *worker),
    ):
        until(lambda: all("Registered to" in log.read_text() for log in logs), "two workers")
        address = json.loads(address_file.read_text())["address"]
        with Piped(*MOOT, *sweep, "--dask", address) as child:
            idle = cpu_ticks(first.pid)
            until(lambda: cpu_ticks(first.pid) > idle + 50, "a worker that is busy")
            first.kill()
            found, _ = child.communicate(timeout=TIMEOUT)
    assert child.returncode == 0
    assert json.loads(found) == json.loads(moot(*sweep, "--jobs", "1").stdout)


@pytest.fixture
def scheduler(tmp_path: Path, own_state_folder: Path) -> Iterator[str]:
    """The address of a scheduler with two workers."""
    address_file, logs = tmp_path / "scheduler.json", [tmp_path / "1", tmp_path / "2"]
    worker = ("dask_worker", "--scheduler-file", str(address_file), "--no-nanny", "--nthreads", "1")
    with (
        dask(tmp_path / "0", "dask_scheduler", "--scheduler-file", str(address_file), "--port", "0"),
        dask(logs[0], *worker),
        dask(logs[1], *worker),
    ):
        until(lambda: all("Registered to" in log.read_text() for log in logs), "two workers")
        yield json.loads(address_file.read_text())["address"]


@pytest.mark.live
@pytest.mark.slow
def test_dask_workers_repeat_simulated_and_real_runs(scheduler: str) -> None:
    def run_sound(*options: str) -> list[dict[str, object]]:
        with Piped(*MOOT, "lab", "run", "sound.toml", "--repeat", "3", "--json", *options) as child:
            output, errors = child.communicate(timeout=TIMEOUT)
        assert child.returncode == 0, errors
        return list(json.loads(output)["runs"])

    assert run_sound("--sim", "--dask", scheduler) == run_sound("--sim", "--jobs", "1")
    runs = run_sound("--dask", scheduler, "--report", "out")
    assert [(run["seed"], run["backend"]) for run in runs] == [(seed, "real") for seed in (1, 2, 3)]
    assert "member joined" in Path("out/logs/sound-real-3/moot-2.log").read_text()
    with Piped(*MOOT, "lab", "explore", "sound.toml", "--program=moot", "--seeds=1", "--dask", scheduler) as child:
        output, errors = child.communicate(timeout=TIMEOUT)
    assert "1 run (1 passed), 0 findings" in output, errors


@pytest.mark.live
@pytest.mark.slow
def test_an_interruption_ends_the_clusters_on_dask_workers(scheduler: str) -> None:
    Path("long.toml").write_text('settle = "500s"\n' + SOUND)
    with Piped(*MOOT, "lab", "run", "long.toml", "--repeat", "3", "--dask", scheduler) as child:
        until(lambda: len(running_clusters()) == 2, "a cluster on each worker")
        child.send_signal(signal.SIGINT)
        child.communicate(timeout=TIMEOUT)
    assert child.returncode == 130
    until(lambda: not running_clusters(), "the end of the clusters")


@pytest.mark.slow
def test_a_scheduler_that_does_not_answer_is_an_error() -> None:
    done = moot("lab", "explore", "dead-seed", "--dask", "nonsense://x")
    assert done.returncode == 2
    assert "no Dask scheduler answers at nonsense://x" in done.stderr


# traces


@pytest.mark.slow
def test_a_trace_shows_messages_between_members() -> None:
    history = run(library.scenario("zombie-after-prune"), 1).history
    partitioned = history.of(FaultBegan)[0].at
    suspected = next(seen.at for seen in history.of(Seen) if seen.suspected and seen.at > partitioned)
    first = round(suspected - 1.1, 1)  # includes the probe that failed
    last = round(suspected + 0.5, 1)
    window = ["trace", "zombie-after-prune", "--from", f"{first}s", "--to", f"{last}s"]
    head, *rows = lab_prints(0, *window).splitlines()
    assert head.split()[:3] == ["moot-1", "moot-2", "moot-3"]
    for marks in (("●", "▶", "Ping"), ("✗", "lost"), ("◆", "→")):
        assert any(all(mark in row for mark in marks) for row in rows)
    assert "waited for ready, " in lab_prints(0, "trace", "zombie-after-prune", "--to", "6s", "--member", "2")
    head, *fewer = lab_prints(0, *window, "--member", "2").splitlines()
    assert 0 < len(fewer) < len(rows)
    lane = head.index("moot-2") + 3
    assert all(row[lane] in "●▶◀✗◆" and first <= float(row.partition("s")[0]) <= last for row in fewer)
    assert moot("lab", "trace", "dead-seed", "--from", "900s").stderr == "nothing happened in that period\n"
    whole = moot("lab", "trace", "random-faults")
    assert len(whole.stdout.splitlines()) == 401
    assert "more lines; narrow the trace with --from, --to or --member" in whole.stderr

"""Checkers that users write: the states of a run, and which commands may run the code."""

import gc
import json
import sys
from pathlib import Path

import pytest

from moot.lab import Outcome, Run, State, Verdict, checker, failed, passed
from moot.lab.checks.judge import judge
from moot.lab.history.history import History, decode_record, encode_record
from moot.lab.history.records import Value
from moot.lab.history.values import Json
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.language.views import Status
from moot.lab.page.recorded import find_histories
from tests.cli.commands import moot
from tests.support.runs import POLLED, crash, fault, history, life, saw, with_capabilities


@checker
def one_leader(run: Run, *, overlap: float = 1.0) -> Verdict:
    def split_brain(state: State) -> str | None:
        leaders = [name for name, role in state.values("role").items() if role == "leader"]
        return f"{' and '.join(leaders)} lead" if len(leaders) > 1 else None

    return run.never(split_brain, longer_than=overlap)


def two_leaders(seconds: float, end: float = 100.0) -> History:
    roles = [Value(1, "a", "role", "leader"), Value(10, "b", "role", "leader"), Value(10 + seconds, "a", "role", "")]
    roles += [Value(1, name, "role", "follower") for name in "bc"]
    return with_capabilities(
        history([role for role in roles if role.at < end], saw(11, "a", "b", "failed"), end=end), POLLED
    )


@pytest.mark.parametrize(
    ("seconds", "expected"), [(1, "passed"), (1.8, "inconclusive"), (2.2, "inconclusive"), (3, "failed")]
)
def test_a_problem_is_measured_across_states_and_to_within_the_polling_interval(
    seconds: float, expected: str
) -> None:
    verdict = one_leader(two_leaders(seconds), overlap=2)
    assert verdict.outcome == expected
    assert bool(verdict) == (expected == "passed")


def test_the_advice_for_a_close_call_can_decide_it() -> None:
    assert one_leader(two_leaders(1.8), overlap=2).summary.endswith("Lower `poll_interval` (500ms).")
    assert one_leader(two_leaders(0.5), overlap=0).summary.endswith("set `longer_than` to 1s or more.")
    assert one_leader(two_leaders(0.5), overlap=1)


@pytest.mark.parametrize(("allowed", "expected"), [("5s", "passed"), ("500ms", "failed")])
def test_the_time_that_a_problem_may_last_can_be_text(allowed: str, expected: str) -> None:
    run = Run(history(fault(10, 13, "cut c")))
    assert run.never(lambda state: "a fault" if state.faults else None, longer_than=allowed).outcome == expected


def test_a_problem_at_the_end_asks_for_more_time() -> None:
    assert one_leader(Run(two_leaders(50, end=12)), overlap=5).decided_at == 15.5
    assert one_leader(two_leaders(50, end=20), overlap=5).summary == "a and b lead, for 10s (limit: 5s)"


def test_a_check_is_skipped_without_what_it_needs() -> None:
    @checker(needs=["keys"])
    def has_keys(_run: Run) -> Verdict:
        return passed("always")

    assert one_leader(history()).outcome is Outcome.SKIPPED
    assert has_keys(two_leaders(1)).outcome is Outcome.SKIPPED
    assert has_keys(history())


def test_a_state_has_only_what_running_members_report() -> None:
    roles = [Value(2, name, "role", name) for name in "abc"]
    changes = [life(10, "a", "paused"), crash(20, "b"), life(30, "b", "started"), Value(40, "c", "role")]
    run = Run(with_capabilities(history(roles, changes, fault(5, 10, "partition c")), POLLED))
    assert [list(run.at(at).values("role")) for at in (3, 10, 20, 30, 40)] == [[*"abc"], [*"bc"], ["c"], ["c"], []]
    assert (run.at(30).running, run.at(30).paused) == (["b", "c"], ["a"])
    assert run.at(30).views == {"c": dict.fromkeys("abc", Status.ALIVE)}
    assert [(span.began, span.ended) for span in run.spans(lambda state: not state.connected("a", "c"))] == [(5, 10)]
    assert run.at(5).faults == ["partition c"]


@pytest.mark.parametrize("value", [True, "true", None, 0, 1e-9, 2**64 - 1, {"shards": list(range(128))}])
def test_a_value_reaches_a_checker_unchanged_through_the_history_file(value: Json) -> None:
    records = [decode_record(encode_record(Value(2, "a", "x", value))), Value(2, "b", "x")]
    assert repr(Run(with_capabilities(history(records), POLLED)).at(3).values("x")) == repr({"a": value})


CHECKS = """\
from pathlib import Path
from moot.lab import checker, passed, failed

Path(__file__).with_name("imported").touch()

@checker
def all_run(run, *, at_least: int, down_for: float = 0.0):
    return run.never(lambda state: "too few" if len(state.running) < at_least else None, longer_than=down_for)

@checker
def broken(run):
    return passed(str(1 / 0))

@checker
def silent(run):
    pass

def plain(run): ...
"""


@pytest.fixture(autouse=True)
def restore_import_path(monkeypatch: pytest.MonkeyPatch) -> None:
    """Importing a checker adds its folder to the path."""
    monkeypatch.setattr(sys, "path", list(sys.path))


def write_scenario(folder: Path, *expects: str) -> str:
    (folder / "checks.py").write_text(CHECKS)
    steps = '[[step]]\nat = "2s"\ndo = "kill 3"\n[[step]]\ndo = "kill 2"\n'
    tables = "".join(f"[[expect]]\n{expect}\n" for expect in expects)
    (folder / "own.toml").write_text(f'name = "own"\nsettle = "3s"\n[cluster]\nsize = 3\n{steps}{tables}')
    return str(folder / "own.toml")


def test_an_exception_is_that_checkers_error(tmp_path: Path) -> None:
    all_run = 'check = "checks.py:all_run"\nat_least = 3\ndown_for = "1m"\nmust_fail = true'
    expects = ['check = "checks.py:broken"', 'check = "checks.py:silent"', 'check = "operations-succeed"']
    done = moot("lab", "run", "--sim", "--json", write_scenario(tmp_path, *expects, all_run))
    broken, silent, *others = json.loads(done.stdout)["runs"][0]["checks"]
    assert done.returncode == 2
    assert broken["summary"] == f"{tmp_path}/checks.py:12: ZeroDivisionError: division by zero"
    assert "checks.py:14: TypeError: a checker must return" in silent["summary"]
    assert [(each["check"], each["outcome"]) for each in others[:2]] == [
        ("operations-succeed", "passed"),
        ("all_run", "failed"),
    ]


@pytest.mark.parametrize(
    ("expect", "message"),
    [
        ('check = "checks.py"', "11: expect.1.check: name your own checker as FILE.py:FUNCTION"),
        ('check = "none.py:all_run"', "none.py\n  Paths are relative to the scenario"),
        ('check = "checks.py:al_run"', "its checkers are: all_run, broken, silent"),
        ('check = "checks.py:plain"', "put @checker above `plain`"),
        ('check = "checks.py:all_run"', "needs the key `at_least`"),
        ('check = "checks.py:all_run"\nat_least = "many"', "12: expect.1.at_least: Expected `int`"),
        ('check = "checks.py:all_run"\nmost = 1', "parameters are: at_least, down_for"),
    ],
)
def test_mistakes_are_found_before_the_run(tmp_path: Path, expect: str, message: str) -> None:
    done = moot("lab", "run", write_scenario(tmp_path, expect))
    assert done.returncode == 2
    assert message in done.stderr


def test_only_a_scenario_that_is_named_explicitly_runs_code(tmp_path: Path) -> None:
    scenario = write_scenario(tmp_path, 'check = "checks.py:all_run"\nat_least = 3')
    assert moot("lab", "run", "--sim", scenario, "--report", str(tmp_path / "report")).returncode == 1
    saved = tmp_path / "report" / "own-simulator-1.jsonl"
    (tmp_path / "imported").unlink()
    (tmp_path / "checks.py").write_text(f"{CHECKS}# changed, so that it would be imported again\n")

    judged = moot("lab", "judge", str(saved), "--report", str(tmp_path / "again"))
    assert judged.returncode == 2
    assert "was not run" in judged.stdout
    assert "was not run" in (tmp_path / "again" / "own-simulator-1.html").read_text()
    assert moot("lab", "show", scenario).returncode == 0
    assert moot("lab", "trace", scenario, "--to", "1s").returncode == 0
    assert find_histories(saved.parent) == [saved]
    assert not (tmp_path / "imported").exists()

    assert moot("lab", "judge", str(saved), "--scenario", str(saved.with_suffix(".toml"))).returncode == 1
    assert (tmp_path / "imported").exists()


@pytest.mark.slow
def test_workers_import_checkers(tmp_path: Path) -> None:
    scenario = write_scenario(tmp_path, 'check = "checks.py:all_run"\nat_least = 3')
    out = tmp_path / "out"
    assert "too few" in moot("lab", "explore", scenario, "--seeds=2", "--jobs=2", f"--out={out}").stdout
    assert "size = 1\n" in (out / "all_run.toml").read_text()


def test_the_garbage_collector_runs_during_a_check_of_ones_own() -> None:
    @checker
    def collects(run: Run) -> Verdict:
        return passed("it runs") if gc.isenabled() else failed("it is off")

    scenario = Scenario(name="s", expects=(Expect(check="own:collects"),))
    result = judge(scenario, history(), lambda _: (), loaded={"own:collects": collects})
    assert result.verdicts[0][1].summary == "it runs"

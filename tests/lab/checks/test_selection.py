"""Every run is judged by the default checks of its program."""

from collections.abc import Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result
from moot.lab.history.capabilities import Capabilities
from moot.lab.history.history import History
from moot.lab.history.records import Command, Life, Listing, PollFailure, Record, Timing, Value
from moot.lab.language.operations import Join, Joined
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.language.spec import build_spec
from moot.lab.runs import library
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.runs.simulated import run as simulate
from tests.support.engine_bugs import no_probes
from tests.support.runs import (
    POLLED,
    crash,
    fault,
    force_leave,
    history,
    life,
    prune,
    saw,
    started,
    with_capabilities,
)
from tests.support.simulated import do, scenario_of

pytestmark = pytest.mark.slow
FALSE_FAILURE = [saw(44, "a", "c", "failed"), saw(46, "a", "c", "alive")]
SLOW_DETECTION = [crash(10, "c"), saw(60, "a", "c", "failed"), saw(60, "b", "c", "failed")]
SPLIT_BRAIN = [Value(1, "a", "role", "leader"), Value(1, "b", "role", "leader"), Value(1, "c", "role", "")]
RECIPE = 'command = "sleep 60"\nvalues.role.run = "cat role"\n'


def result_of(run: History, *expects: Expect, program: str = "moot") -> Result:
    scenario = Scenario(name="test", cluster=build_spec(program=program), expects=expects)
    return judge(scenario, run, checks_of_recipes)


def outcomes(result: Result) -> dict[str, str]:
    return {expect.name: verdict.outcome for expect, verdict in result.verdicts}


def failures(result: Result) -> list[str]:
    return [expect.name for expect, verdict in result.verdicts if result.is_failure(expect, verdict)]


def recipe(folder: Path, text: str) -> str:
    (folder / "service.toml").write_text(RECIPE + text)
    return str(folder / "service.toml")


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        (FALSE_FAILURE, ["accuracy"]),
        (SLOW_DETECTION, ["detection"]),
        ([*fault(5, 10, "cut c"), saw(8, "a", "c", "failed")], ["convergence"]),
        (
            [crash(5, "c"), *(saw(8, name, "c", "failed") for name in "ab"), saw(190, "a", "c", "leaving")],
            ["convergence", "no-resurrection"],
        ),
        ([life(199, "c", "ended")], ["no-unexpected-exits"]),
        (
            [
                started(10, "c~2", member="c"),
                life(11, "c", "ended"),
                saw(11, "c~2", "c", "alive"),
                crash(12, "c~2"),
                started(13, "c"),
                *(saw(14, "c", name, "alive") for name in "abc"),
            ],
            [],
        ),
    ],
)
def test_a_scenario_without_checks_is_judged(records: list[Record], expected: list[str]) -> None:
    assert failures(result_of(history(records, end=200))) == expected


DETECTED = [crash(10, "c"), *(saw(12, name, "c", "failed") for name in "ab")]
STARTED_ALONE: list[Record] = [started(10, "d"), saw(10.5, "d", "d", "alive")]
JOINED: list[Record] = [saw(21, *pair, "alive") for name in "abc" for pair in ((name, "d"), ("d", name))]
OPERATIONS: dict[str, tuple[list[Record], list[Record], str]] = {
    "join": ([*STARTED_ALONE, Command(20, Join(("d",), ("a",)), reply=Joined(1, 1))], JOINED, "convergence"),
    "leave": (
        [life(10, "c", "leaving"), life(11, "c", "left"), *DETECTED[1:]],
        [saw(21, name, "c", "left") for name in "ab"],
        "left-stays-left",
    ),
    "force-leave": (
        [*DETECTED, force_leave(20, "c")],
        [saw(21, name, "c", "left") for name in "ab"],
        "left-stays-left",
    ),
    "prune": ([*DETECTED, prune(20, "c")], [saw(21, name, "c", "none") for name in "ab"], "prune-removes-dead"),
}
"""The records of each operation, those of its effect, and the check that misses the effect."""


@pytest.mark.parametrize("name", OPERATIONS)
def test_the_default_checks_judge_an_operation_by_its_effect(name: str) -> None:
    operation, effect, check = OPERATIONS[name]
    correct = result_of(history(operation, effect, end=200))
    assert (correct.outcome, outcomes(correct)[check], correct.unchecked_end) == ("passed", "passed", "")
    assert failures(result_of(history(operation, end=200))) == [check]


def test_a_default_check_whose_precondition_never_lasted_says_nothing() -> None:
    result = result_of(history(crash(99, "c")))
    assert (outcomes(result), result.exit_code) == ({"accuracy": "passed"}, 0)
    assert result_of(history(crash(99, "c")), Expect(check="detection")).exit_code == 2


def test_a_run_is_inconclusive_if_moot_could_not_see_or_nothing_was_judged() -> None:
    denied = Listing(10, "a", is_readable=False, failure=PollFailure.DENIED)
    assert result_of(with_capabilities(history(denied), POLLED)).exit_code == 2
    assert result_of(with_capabilities(history(crash(10, "c")), Capabilities("hidden", ()))).exit_code == 2


@pytest.mark.parametrize("operation", ["loss 5%", "mtu 600", "cut c udp", "delay 1s"])
def test_only_a_scenario_can_ask_for_right_views_on_a_noisy_network(operation: str) -> None:
    run = history(fault(5, 20, operation), FALSE_FAILURE)
    assert failures(result_of(run)) == []
    assert failures(result_of(run, Expect(check="accuracy"))) == ["accuracy"]
    assert failures(result_of(history(fault(5, 10, operation), FALSE_FAILURE))) == ["accuracy"]
    assert failures(result_of(history(fault(5, 55, operation), SLOW_DETECTION))) == []


@pytest.mark.parametrize(
    "expect", [Expect(check="detection", parameters={"within": 55.0}), Expect(check="detection", off=True)]
)
def test_a_scenario_changes_a_limit_or_switches_a_default_check_off(expect: Expect) -> None:
    assert result_of(history(SLOW_DETECTION), expect).exit_code == 0
    assert result_of(history(SLOW_DETECTION), replace(expect, backend="real")).exit_code == 1


def test_the_time_factor_and_the_profile_stretch_the_limits() -> None:
    assert failures(result_of(with_capabilities(history(SLOW_DETECTION), replace(POLLED, time_factor=2)))) == []
    wan = Timing(probe_interval=5.0, suspicion_mult=6, gossip_to_the_dead_time=60.0)
    run = history(SLOW_DETECTION)
    run.records = [replace(each, timing=wan) if isinstance(each, Life) else each for each in run.records]
    assert all(verdict for _, verdict in result_of(run).verdicts)


@pytest.mark.parametrize(
    ("table", "records", "stated", "expected"),
    [
        ('check = "at-most"', SPLIT_BRAIN, [], ["at-most"]),
        ('check = "at-most"', SPLIT_BRAIN, [Expect(check="at-most", off=True)], []),
        ('check = "at-most"', SPLIT_BRAIN, [Expect(check="at-most", parameters={"max_members": 2})], []),
        ('check = "at-most"', SPLIT_BRAIN, [Expect(check="at-most", parameters={"equals": ""})], ["at-most"]),
        (
            'check = "at-most"\nequals = ""\nmax_members = 0',
            SPLIT_BRAIN,
            [Expect(check="at-most", off=True)],
            ["at-most"],
        ),
        ('check = "detection"\nwithin = "55s"', SLOW_DETECTION, [], []),
        ('check = "detection"\nwithin = "55s"', SLOW_DETECTION, [Expect(check="detection")], []),
        ('check = "accuracy"', [*fault(5, 50, "loss 5%"), *FALSE_FAILURE], [], []),
        ('check = "accuracy"\nlenient = false', [*fault(5, 50, "loss 5%"), *FALSE_FAILURE], [], ["accuracy"]),
        ('check = "accuracy"\noff = true', FALSE_FAILURE, [], []),
    ],
)
def test_a_recipe_adds_checks_and_changes_limits(
    tmp_path: Path, table: str, records: list[Record], stated: Sequence[Expect], expected: list[str]
) -> None:
    program = recipe(tmp_path, f"[[expect]]\n{table}")
    assert failures(result_of(with_capabilities(history(records), POLLED), *stated, program=program)) == expected


def test_a_recipe_can_have_a_checker_of_its_own(tmp_path: Path) -> None:
    (tmp_path / "checks.py").write_text(
        "from moot.lab import checker, failed\n@checker\ndef never(run): return failed('no')"
    )
    result = result_of(history(), program=recipe(tmp_path, '[[expect]]\ncheck = "checks.py:never"'))
    assert failures(result) == ["never"]
    assert (
        "was not run"
        in judge(result.scenario, result.history, checks_of_recipes, trusted=False).verdicts[-1][1].summary
    )


def test_an_invalid_check_names_the_recipe_and_keeps_a_history_from_passing(tmp_path: Path) -> None:
    result = result_of(history(), program=recipe(tmp_path, '[[expect]]\ncheck = "at-most"\nmax_membres = 1'))
    assert result.exit_code == 2
    with pytest.raises(ConfigError, match=r"service.toml: expect.1.max_membres: .*did you mean max_members"):
        checks_of_recipes(result.scenario)


def test_a_run_goes_on_until_a_default_check_is_decided(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = scenario_of(do("cut 3", "kill 3"))
    assert outcomes(simulate(scenario, 1))["detection"] == "passed"
    no_probes(monkeypatch)
    assert "detection" in failures(simulate(scenario, 1))


def test_a_default_check_that_the_timeout_cuts_short_keeps_the_run_from_passing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    no_probes(monkeypatch)
    headline = headline_of(simulate(replace(scenario_of(do("cut 3", "kill 3")), timeout=10.0), 1))
    assert headline.outcome == "inconclusive"
    assert headline.reason.endswith(
        "listed moot-3 as alive, although moot-3 was dead. Increase the scenario's `timeout`."
    )


def test_slow_members_get_a_verdict_before_the_default_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    no_probes(monkeypatch)
    scenario = scenario_of(do("cut 3", "kill 3"))
    result = simulate(replace(scenario, cluster=replace(scenario.cluster, profile="wan")), 1)
    assert "convergence" in failures(result)


@pytest.mark.parametrize(("status", "expected"), [("failed", []), ("left", ["convergence"])])
def test_a_member_that_is_down_and_listed_as_failed_delays_a_reconnect(status: str, expected: list[str]) -> None:
    split = [*fault(5, 20, "partition a"), saw(8, "a", "b", "failed"), saw(250, "a", "b", "alive")]
    leave = [life(10, "c", "leaving"), life(11, "c", "left")]
    views = [saw(11, "b", "c", "left"), saw(12, "a", "c", status), saw(250, "a", "c", "left")]
    assert failures(result_of(history(split, leave, views, end=400))) == expected


@pytest.mark.parametrize(("revived_at", "expected"), [(42, []), (80, ["no-resurrection"])])
def test_noise_lasts_until_the_last_delayed_message_has_arrived(revived_at: float, expected: list[str]) -> None:
    delays = [*fault(5, 8, "reorder 50% 20s"), *fault(5, 8, "reorder 50% 16s udp")]
    views = [saw(9, name, "c", "failed") for name in "ab"]
    revival = [saw(revived_at, "a", "c", "alive"), saw(revived_at + 5, "a", "c", "failed")]
    assert failures(result_of(history(delays, crash(6, "c"), views, revival))) == expected


@pytest.mark.parametrize(("operation", "expected"), [("loss 30%", []), ("duplicate 30%", ["same-value"])])
def test_a_default_check_asks_for_no_leader_on_a_noisy_network(operation: str, expected: list[str]) -> None:
    leaders = [Value(1, name, "leader", "a") for name in "abc"]
    election = [Value(80, "b", "leader", ""), Value(82, "b", "leader", "a")]
    run = with_capabilities(history(leaders, fault(5, 90, operation), election), POLLED)
    assert failures(result_of(run, Expect(check="same-value", lenient=True))) == expected


def test_the_survivor_of_a_mass_outage_gets_more_time() -> None:
    assert simulate(scenario_of(do("pause 2-7"), size=7), 1).as_expected


@pytest.mark.parametrize(("operation", "exit_code"), [("loss 1%", 2), ("slow c 1s", 1)])
def test_lasting_noise_passes_no_run_and_ends_with_its_member(operation: str, exit_code: int) -> None:
    assert result_of(history(fault(5, 999, operation)[:1], crash(10, "c"))).exit_code == exit_code


def test_only_an_incidental_via_is_dropped_for_a_fixed_list_of_peers(tmp_path: Path) -> None:
    def has_via(name: str) -> bool:
        return "via=('" in repr(library.for_program(library.scenario(name), recipe(tmp_path, ""), built_in=True))

    assert [has_via(name) for name in ("mass-restart", "dead-seed", "reused-address")] == [False, True, True]


def test_a_recipe_switches_a_check_off_in_searches_and_built_in_scenarios_but_not_in_a_users(tmp_path: Path) -> None:
    program = recipe(tmp_path, '[[expect]]\ncheck = "left-stays-left"\noff = true')
    views = [saw(11, "a", "c", "left"), saw(15, "b", "c", "failed")]
    missed = history(life(10, "c", "leaving"), life(11, "c", "left"), views, end=200)
    as_in_a_search = Expect(check="left-stays-left", lenient=True)
    assert failures(result_of(missed, as_in_a_search)) == ["left-stays-left"]
    assert failures(result_of(missed, as_in_a_search, program=program)) == []
    assert failures(result_of(missed, program=program)) == []
    assert failures(result_of(missed, Expect(check="left-stays-left"), program=program)) == ["left-stays-left"]
    built_in = library.for_program(library.scenario("rolling-restart"), program, built_in=True)
    assert "left-stays-left" not in [expect.check for expect in built_in.expects]

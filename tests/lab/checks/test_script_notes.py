"""A script's pass says what the lab could not see, and what has become of the voters, but nothing untrue."""

import pytest
from msgspec.structs import replace

from moot.lab.checks.results import RunOutcome
from moot.lab.history.capabilities import Observable
from moot.lab.history.records import Ended
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.language.spec import build_spec
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.script import Script
from tests.lab.checks.builtin.test_quorum import played
from tests.lab.world.test_raft import led, peers, raft
from tests.support.runs import POLLED, crash, force_leave, history, saw, started, with_capabilities

IN_NAMESPACES = replace(POLLED, observables=(*POLLED.observables, Observable.TRAFFIC))


def dead(names, observers):
    return [
        *(crash(10, name) for name in names),
        *(saw(12, by, name, "failed") for by in observers for name in names),
    ]


def judged(run, *expects):
    scenario = Scenario(name="roll", cluster=build_spec(size=3), expects=expects)
    return Script("roll.sh", 0).result_of(scenario, replace(run, scenario="", backend="real"))


def notes(run, *expects):
    result = judged(run, *expects)
    assert result.outcome is RunOutcome.PASSED
    return result.unchecked_end


@pytest.mark.parametrize(
    ("capabilities", "hidden", "has_operation", "outcome", "cause"),
    [
        (IN_NAMESPACES, (), True, RunOutcome.PASSED, None),
        (IN_NAMESPACES, ("a",), True, RunOutcome.INCONCLUSIVE, "over HTTPS"),
        (IN_NAMESPACES, ("a",), False, RunOutcome.INCONCLUSIVE, "over HTTPS"),
        (POLLED, ("a",), True, RunOutcome.PASSED, "on the loopback network"),
        (POLLED, (), True, RunOutcome.PASSED, "on the loopback network"),  # like Serf, which has no HTTP
        (POLLED, ("a",), False, RunOutcome.INCONCLUSIVE, "on the loopback network"),
    ],
)
def test_operations_succeed_says_if_requests_were_hidden(capabilities, hidden, has_operation, outcome, cause):
    removal = [force_leave(15, "c"), saw(16, "a", "c", "left"), saw(16, "b", "c", "left")] if has_operation else []
    run = with_capabilities(history(dead("c", "ab"), removal), capabilities)
    run.records[-1] = Ended(run.records[-1].at, unobservable=hidden)
    headline = headline_of(judged(run, Expect(check="operations-succeed")))
    assert headline.outcome is outcome
    assert headline.reason.partition("the script's requests ")[2].partition(",")[0] == (cause or "")


def test_a_lost_majority_is_noted_unless_quorum_is_named():
    back = [started(20, "b"), started(20, "c"), *(saw(21, by, name, "alive") for by in "abc" for name in "abc")]
    run = raft(dead("bc", "a"), back, peers(21, "bc", "abc"), led(21, "bc", "a"))
    assert notes(run).startswith("`quorum` was not checked, and the majority was lost for 10")
    assert notes(run, Expect(check="quorum", parameters={"within": 30.0})) == ""
    assert notes(run, Expect(check="quorum", off=True)) == ""


def test_the_voters_that_are_down_at_the_end_are_noted():
    assert notes(raft(dead("c", "ab")), Expect(check="quorum")) == "the run ended with 1 voter down: c"
    assert notes(raft(dead("c", "ab"), peers(13, "ab", "ab"))) == ""


@pytest.mark.parametrize(("step", "note"), [("kill 3", "the run ended with 1 voter down: moot-3"), ("leave 3", "")])
def test_a_nomad_pool_of_moot_has_voters_but_only_a_script_gets_the_note(step, note):
    result = played(step, 'until="agreed", after="30s"')
    assert (notes(result.history), result.unchecked_end) == (note, "")


@pytest.mark.parametrize("values", [[], led(1, "abc", "a")], ids=["like Serf", "a leader from elsewhere"])
def test_a_program_without_raft_has_no_voters(values):
    assert notes(with_capabilities(history(values, dead("bc", "a")), POLLED)) == ""


def test_another_program_beside_the_voters_changes_nothing():
    run = raft(dead("cde", "ab"), names="abcde")
    values = [*peers(1, "abc", "abc"), *led(1, "abc", "a")]
    records = [*(each for each in run.records if not hasattr(each, "value")), *values]
    run = replace(run, records=sorted(records, key=lambda record: record.at))
    mixed = with_capabilities(run, replace(POLLED, program="other"), "de")
    assert notes(mixed) == "the run ended with 1 voter down: c"

"""Each excuse has an end. A correct run that needs it passes, and a broken one that outlasts it fails."""

from collections.abc import Callable
from functools import partial

import pytest
from msgspec.structs import replace

from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result
from moot.lab.history.capabilities import Observable
from moot.lab.history.history import History
from moot.lab.history.records import Command, Record, Sample, Seen, Value
from moot.lab.language.goals import Agreed, HasLeader
from moot.lab.language.operations import Custom, ForceLeave, Join, Joined, Start
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.recipes import checks_of_recipes
from tests.support.runs import (
    POLLED,
    at_the_end,
    crash,
    fault,
    history,
    life,
    outcome,
    pause,
    prune,
    saw,
    started,
    verdict,
    with_capabilities,
)

FOR_GOOD = 9999


def judged(run: History, *expects: Expect) -> Result:
    return judge(Scenario(name="test", expects=expects), run, checks_of_recipes)


def failures(run: History, *expects: Expect) -> list[str]:
    """The checks that do not pass."""
    return [expect.name for expect, verdict in judged(run, *expects).verdicts if not verdict]


def others_saw(at: float, status: str) -> list[Record]:
    return [saw(at, observer, "c", status) for observer in "ab"]


def revivals(*times: float) -> list[Record]:
    return [record for at in times for record in (saw(at, "a", "c", "alive"), saw(at + 2, "a", "c", "failed"))]


@pytest.mark.parametrize("loss", [crash(10, "c"), life(10, "c", "paused"), fault(10, FOR_GOOD, "cut c>all")[0]])
def test_a_lost_member_returns_only_with_late_news_and_only_once(loss: Record) -> None:
    lost = [loss, *others_saw(15, "failed")]
    assert failures(history(lost, revivals(20))) == ["no-resurrection"]
    for reason in (fault(5, 8, "cut c"), fault(16, 30, "reorder 50% 2s")):
        assert failures(history(reason, lost, revivals(20))) == []
        assert failures(history(reason, lost, revivals(20, 25))) == ["no-resurrection"]
        assert failures(history(reason, lost, saw(20, "a", "c", "alive"))) == ["detection"]


def test_a_member_may_return_a_moment_before_its_resume_is_recorded() -> None:
    assert failures(history(pause(10, 80, "c"), others_saw(15, "failed"), others_saw(79.9, "alive"))) == []


def forced_out_by_both(at: float, error: str = "") -> list[Record]:
    return [
        Command(at, ForceLeave((one,), by=(other,)), error=error, is_excused=True)
        for one, other in map(tuple, ("ab", "ba"))
    ]


def rejoin(at: float, member: str, peer: str) -> list[Record]:
    left: list[Record] = [
        life(at, member, "leaving"),
        saw(at + 0.5, peer, member, "none"),
        life(at + 1, member, "left"),
    ]
    views = [saw(at + 3, *pair, "alive") for pair in ((member, member), (member, peer), (peer, member))]
    return [*left, started(at + 2, member), *views]


@pytest.mark.parametrize(
    ("removals", "expected"),
    [
        (forced_out_by_both(25), []),
        (forced_out_by_both(25, error="refused"), ["convergence"]),
        (forced_out_by_both(10), ["convergence"]),
        ([*rejoin(5, "a", "b"), *rejoin(15, "b", "a")], ["convergence"]),
    ],
)
def test_only_a_removal_that_still_stands_excuses_a_split(removals: list[Record], expected: list[str]) -> None:
    split = [*fault(20, 40, "partition a"), saw(26, "a", "b", "none"), saw(26, "b", "a", "none")]
    assert failures(history(removals, split, names="ab", end=300)) == expected


@pytest.mark.parametrize(("began", "ended", "is_late"), [(5, 7, True), (30, 32, True), (20, 60, False)])
def test_a_deadline_gets_extra_time_only_while_an_outage_lasts(began: float, ended: float, is_late: bool) -> None:
    run = history(pause(began, ended, "b"), crash(20, "c"), saw(61, "b", "c", "failed"), saw(75, "a", "c", "failed"))
    assert failures(run) == (["detection"] if is_late else [])
    assert failures(run, Expect(check="detection", parameters={"within": 45.0})) == ["detection"]


@pytest.mark.parametrize("blip", [partial(fault, text="cut c"), partial(pause, name="c")])
@pytest.mark.parametrize(
    ("seconds", "at", "expected"), [(0.9, 15, []), (0.4, 15, ["accuracy"]), (0.9, 60, ["accuracy"])]
)
def test_blips_with_short_breaks_are_noise(
    blip: Callable[[float, float], list[Record]], seconds: float, at: float, expected: list[str]
) -> None:
    blips = [record for began in range(10, 20) for record in blip(began, began + seconds)]
    assert failures(history(blips, saw(at, "a", "c", "failed"), saw(at + 1, "a", "c", "alive"))) == expected


@pytest.mark.parametrize(
    "blips",
    [
        [*pause(10, 10.9, "a"), *pause(11, 11.9, "c")],
        [crash(5, "c"), *others_saw(8, "failed"), *fault(10, 10.9, "cut c"), *fault(11, 11.9, "cut c")],
    ],
)
def test_blips_of_different_members_or_of_a_dead_one_excuse_nothing(blips: list[Record]) -> None:
    assert failures(history(blips, saw(15, "a", "b", "failed"), saw(16, "a", "b", "alive"))) == ["accuracy"]


@pytest.mark.parametrize(
    ("text", "accused", "at", "expected"),
    [
        pytest.param("reject c", "c", 200.4, [], id="after a long calm"),
        pytest.param("reject c", "c", 235, ["accuracy"], id="too late"),
        pytest.param("reject c", "b", 200.4, ["accuracy"], id="another member"),
        pytest.param("cut c", "c", 200.4, ["accuracy", "convergence"], id="a cut"),
    ],
)
def test_a_brief_reject_excuses_a_failure(text: str, accused: str, at: float, expected: list[str]) -> None:
    accusation = [saw(at, "a", accused, "failed"), saw(at + 1, "a", accused, "alive")]
    assert sorted(failures(history(fault(200, 200.5, text), accusation, end=400))) == expected


def test_a_view_must_recover_from_a_brief_reject() -> None:
    assert failures(history(fault(200, 200.5, "reject c"), saw(200.4, "a", "c", "failed"), end=400)) == [
        "convergence"
    ]


def test_a_crash_that_all_have_noticed_gives_no_extra_time_for_the_next() -> None:
    run = history(crash(5, "c"), others_saw(8, "failed"), crash(20, "b"), saw(75, "a", "b", "failed"))
    assert failures(run) == ["detection"]


def test_a_member_that_has_missed_a_rejoin_keeps_no_split_of_others_excused() -> None:
    missed = [
        fault(2, FOR_GOOD, "cut c")[0],
        *others_saw(4, "failed"),
        *(saw(4, "c", name, "failed") for name in "ab"),
    ]
    split = [*fault(20, 40, "partition a"), saw(26, "a", "b", "none"), saw(26, "b", "a", "none")]
    assert failures(history(missed, rejoin(5, "a", "b"), rejoin(15, "b", "a"), split, end=300)) == ["convergence"]


@pytest.mark.parametrize(("ready_at", "expected"), [(15, ["left-stays-left"]), (25, [])])
def test_a_member_that_is_still_starting_may_miss_a_leave(ready_at: float, expected: list[str]) -> None:
    start: list[Record] = [crash(9, "c"), started(10, "c"), Command(ready_at, Start(("c",)), seconds=ready_at - 10)]
    leave: list[Record] = [life(20, "b", "leaving"), life(21, "b", "left"), saw(21, "a", "b", "left")]
    views = [saw(26, "c", "a", "alive"), saw(26, "c", "b", "failed"), saw(26, "c", "c", "alive")]
    assert failures(history(start, leave, views, end=300), Expect(check="left-stays-left")) == expected


@pytest.mark.parametrize(("isolated", "expected"), [("a", []), ("c", ["prune-removes-dead"])])
def test_a_restart_outdates_a_prune_only_if_a_peer_can_know_of_it(isolated: str, expected: list[str]) -> None:
    restart = [crash(5, "c"), *others_saw(8, "failed"), started(12, "c"), crash(13, "c")]
    pruned = [prune(20, "c"), saw(20.1, "a", "c", "none")]
    run = history(fault(10, 25, f"cut {isolated}"), restart, pruned, end=300)
    assert failures(run, Expect(check="prune-removes-dead", lenient=True)) == expected


def slow_start(joined_at: float, **result: object) -> History:
    command = replace(Command(200, Start(("c",)), seconds=180), **result)
    joined = [*others_saw(joined_at, "alive"), *(saw(joined_at, "c", name, "alive") for name in "abc")]
    return history(crash(10, "c"), others_saw(15, "failed"), started(20, "c"), command, joined, end=400)


def test_deadlines_begin_when_a_member_is_ready() -> None:
    assert failures(slow_start(joined_at=340)) == []
    assert failures(slow_start(joined_at=360)) == ["convergence"]


def test_a_member_that_never_gets_ready_passes_no_run_even_with_allow_failure() -> None:
    run = slow_start(joined_at=30, error="c is not ready after 180 s", is_excused=True, is_unready=True)
    assert (
        str(headline_of(judged(run)))
        == "inconclusive: ready: c is not ready after 180 s. Look at that member's log, and at the recipe's `ready`."
    )


@pytest.mark.parametrize(("resigned_at", "expected"), [(50.5, []), (60, ["at-most"])])
def test_two_pools_may_have_a_leader_each_until_they_join(resigned_at: float, expected: list[str]) -> None:
    roles = [Value(1, "a", "role", "leader"), Value(1, "b", "role", "leader"), Value(resigned_at, "b", "role", "")]
    join: list[Record] = [
        Command(50, Join(("a",), ("b",)), reply=Joined(1, 1)),
        saw(51, "a", "b", "alive"),
        saw(51, "b", "a", "alive"),
    ]
    run = with_capabilities(history(roles, join, names="ab"), POLLED)
    apart = [
        each
        for each in run.records
        if not (isinstance(each, Seen) and each.at == 1 and each.observer != each.subject)
    ]
    assert failures(replace(run, records=apart), Expect(check="at-most")) == expected


@pytest.mark.parametrize("polled", ["a", "abc"])
def test_a_check_that_cannot_judge_a_member_replaces_no_default(polled: str) -> None:
    run = with_capabilities(history(saw(44, "a", "c", "failed"), saw(46, "a", "c", "alive")), POLLED, polled)
    assert judged(run, Expect(check="accuracy", parameters={"max_false_suspicions": 0})).outcome == "failed"


def test_the_traffic_of_a_lone_survivor_is_not_the_idle_rate() -> None:
    samples = [Sample(at, "a", messages=at + 20 * max(0, at - 60)) for at in range(1, 150)]
    outage = [record for name in "bc" for record in (crash(2, name), life(60, name, "started"))]
    assert outcome(history(samples, outage, end=150), "traffic-settles") == "inconclusive"


@pytest.mark.parametrize(
    ("storm", "by_default", "if_named"), [(0, "inconclusive", "passed"), (30, "failed", "failed")]
)
def test_quiet_traffic_alone_passes_only_a_run_that_asks_for_it(storm: int, by_default: str, if_named: str) -> None:
    samples = [Sample(at, "a", messages=2 * at + storm * max(0, at - 20)) for at in range(1, 100)]
    run = with_capabilities(history(samples, crash(20, "c")), replace(POLLED, observables=(Observable.TRAFFIC,)))
    assert judged(run).outcome == by_default
    assert judged(run, Expect(check="traffic-settles")).outcome == if_named


# goals


def test_members_do_not_agree_while_one_has_a_wrong_address() -> None:
    wrong = saw(5, "a", "b", "alive", address="127.0.0.1:1")
    assert not at_the_end(history(wrong)).is_reached(Agreed())
    assert at_the_end(history(wrong, saw(6, "a", "b", "alive"))).is_reached(Agreed())


@pytest.mark.parametrize(
    ("down", "call", "expected"), [("c", "look", True), ("bc", "look", False), ("bc", "repair", True)]
)
def test_a_leader_needs_a_majority_of_all_servers_until_a_repair(down: str, call: str, expected: bool) -> None:
    votes = [Value(2, name, "leader", "a") for name in "abc"]
    restart: list[Record] = [Command(6, Custom(call, by=("a",))), started(7, "a"), Value(8, "a", "leader", "a")]
    run = history(votes, [crash(5, name) for name in f"a{down}"], restart)
    assert (
        at_the_end(
            with_capabilities(run, replace(POLLED, disturbing=("look",), resetting_voters=("repair",)))
        ).is_reached(HasLeader())
        is expected
    )


# what was not judged


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([life(10, "c", "paused"), *others_saw(15, "failed")], ""),
        (
            [fault(10, FOR_GOOD, "cut b>c")[0], saw(15, "a", "c", "failed")],
            "in the end a listed c as failed, although c was running; that was not judged, because of cut b>c",
        ),
        (
            [crash(99, "c")],
            "in the end a listed c as alive, although c was dead; "
            "that was not judged, because the run ended too early",
        ),
    ],
)
def test_a_passed_run_names_a_view_that_is_wrong_in_the_end(records: list[Record], expected: str) -> None:
    headline = headline_of(judged(history(records)))
    assert (headline.outcome, headline.reason.partition(". However, ")[2]) == ("passed", expected)


def test_a_passed_run_names_a_wrong_view_whose_check_is_switched_off() -> None:
    run = history(life(10, "c", "leaving"), life(11, "c", "left"), others_saw(15, "failed"))
    assert judged(run, Expect(check="left-stays-left", off=True)).unchecked_end == (
        "in the end a listed c as failed, although c had left; "
        "that was not judged, because `left-stays-left` was not checked"
    )


def test_in_a_lasting_partition_only_a_view_with_the_other_side_alive_is_wrong() -> None:
    partition = fault(10, FOR_GOOD, "partition a,b")[0]
    noticed = [
        saw(15, one, other, "failed") for one, other in map(tuple, ("ac", "ad", "bc", "bd", "ca", "cb", "da", "db"))
    ]
    assert judged(history(partition, noticed, names="abcd")).unchecked_end == ""
    assert "a listed c as alive, although c was unreachable" in judged(history(partition, names="abcd")).unchecked_end


@pytest.mark.parametrize(
    ("records", "has_remark"),
    [
        pytest.param([crash(15, "d")], True, id="never listed"),
        pytest.param([saw(11, "a", "d", "alive"), saw(15, "a", "d", "failed"), crash(15, "d")], False, id="listed"),
        pytest.param([crash(10.5, "d")], False, id="no time"),
        pytest.param([*fault(9, 20, "cut d"), crash(15, "d")], False, id="cut off"),
    ],
)
def test_a_result_names_a_join_that_no_peer_has_shown(records: list[Record], has_remark: bool) -> None:
    result = judged(history(started(10, "d", peers=("a",)), saw(10, "d", "d", "alive"), records))
    assert result.outcome == "passed"
    assert ("no peer listed d as alive before it exited" in result.unchecked_end) == has_remark


@pytest.mark.parametrize(("observables", "has_remark"), [((), True), ((Observable.MEMBERS,), False)])
def test_a_result_says_if_only_the_operations_were_judged(
    observables: tuple[Observable, ...], has_remark: bool
) -> None:
    run = with_capabilities(history(Command(5, Custom("flush", by=("a",)))), replace(POLLED, observables=observables))
    result = judged(run, Expect(check="operations-succeed"))
    assert ("However, no check judged the members' views" in headline_of(result).reason) == has_remark


@pytest.mark.parametrize(("tolerated", "is_excused"), [(None, True), (1.9, True), (2.0, False), (5.0, False)])
@pytest.mark.parametrize("paused", ["a", "b"], ids=["the observer", "the member"])
def test_a_tolerated_pause_excuses_nothing(paused, tolerated, is_excused):
    run = history(pause(10, 12, paused), saw(12.1, "a", "b", "failed"), saw(13, "a", "b", "alive"))
    assert bool(verdict(run, "accuracy", **({"tolerated_pause": tolerated} if tolerated else {}))) == is_excused

"""Checkers judge against the truth, excuse only with a cause, and never blame a program for the lab's failures."""

import pytest
from msgspec.structs import replace

from moot.lab import Evidence, Run, Verdict, checker, failed
from moot.lab.history.capabilities import MOOT
from moot.lab.history.history import History
from moot.lab.history.records import (
    Command,
    EventDelivered,
    EventSent,
    HttpProbe,
    Listing,
    Overload,
    Record,
    Sample,
    Seen,
    Sockets,
    Value,
    Waited,
)
from moot.lab.history.symptoms import Claim, Obstacle, Symptom, Truth
from moot.lab.language.goals import Agreed
from moot.lab.language.operations import Join, Joined
from tests.support.runs import (
    POLLED,
    crash,
    fault,
    force_leave,
    history,
    life,
    outcome,
    pause,
    prune,
    saw,
    started,
    symptoms,
    verdict,
    with_capabilities,
)

FALSE_FAILURE = saw(44, "a", "c", "failed")


def polled(*records: Record, time_factor: float = 1.0) -> History:
    return with_capabilities(history(records, names="abcd"), replace(POLLED, time_factor=time_factor), "abcd")


def lasting(began: float, operation: str) -> Record:
    return fault(began, 100, operation)[0]


# accusations


@pytest.mark.parametrize(
    ("records", "cause"),
    [
        (fault(20, 50, "partition a,b"), "partition a,b"),
        (pause(30, 40, "c"), "pause c"),
        (pause(30, 40, "a"), "pause a"),
        ([crash(30, "c"), started(31, "c")], "the restart of c"),
        ([Sockets(1, "c", ("packet",)), lasting(30, "cut c udp")], "cut c udp"),
        # d was misled, and can reach a
        (pause(30, 40, "d"), "pause d"),
        (fault(20, 40, "cut d"), "cut d"),
        ([lasting(20, "cut d<>c"), lasting(20, "cut d<>a")], "cut d<>c"),
        ([lasting(20, "cut d<>c"), lasting(20, "cut d<>a"), crash(30, "d")], "cut d<>c"),
        ([lasting(20, "cut all>d")], "cut all>d"),
        # a refutation had no path
        ([lasting(20, "drop alive all>a")], "drop alive all>a"),
        ([lasting(20, "drop suspect all>c")], "drop suspect all>c"),
        ([lasting(20, "drop alive all>d")], "drop alive all>d"),
        ([lasting(20, "drop alive c>a")], None),
        ([lasting(20, "drop dead"), lasting(20, "drop leave-intent")], None),
        (fault(5, 10, "drop alive"), None),
        # d was not misled, or cannot reach a
        ([lasting(20, "cut d")], None),
        ([*fault(20, 40, "cut d"), crash(20.01, "d")], None),
        ([*fault(20, 40, "cut d"), crash(30, "d"), started(41, "d")], None),
        ([life(30, "d", "paused")], None),
        ([lasting(20, "partition a,c b,d")], None),
        # too short, or too long ago
        (pause(43, 43.05, "c"), None),
        (pause(43, 43.05, "d"), None),
        (fault(43, 43.05, "cut c"), None),
        (pause(5, 10, "c"), None),
        ([lasting(30, "cut c udp")], None),
    ],
)
def test_an_excuse_needs_a_cause_and_is_named(records: list[Record], cause: str | None) -> None:
    found = verdict(polled(*records, FALSE_FAILURE), "accuracy")
    assert (found.outcome, found.metrics["excused"]) == (("failed", 0) if cause is None else ("passed", 1))
    assert cause is None or found.in_full.endswith(cause)


def test_a_third_member_is_an_excuse_only_if_it_can_be_the_accuser() -> None:
    deaf = lasting(20, "cut all>d")
    accused = [saw(40, "d", "c", "suspect", accuser="d"), saw(44, "a", "c", "failed", accuser="d")]
    assert verdict(history(deaf, accused, names="abcd"), "accuracy").in_full.endswith(
        "1 false failure excused by cut all>d"
    )
    assert outcome(history(deaf, accused, names="abcd"), "accuracy", direct_only=True) == "failed"
    assert outcome(history(deaf, saw(44, "a", "c", "failed", accuser="b"), names="abcd"), "accuracy") == "failed"


@pytest.mark.parametrize("status", ["suspect", "leaving"])
def test_a_drop_is_not_a_cut(status: str) -> None:
    run = history(lasting(20, "drop alive"), saw(44, "a", "c", status))
    assert outcome(run, "accuracy", max_false_suspicions=0) == "failed"


def test_the_shortest_excuse_follows_the_time_factor_unless_it_is_set() -> None:
    records = [*pause(40, 42, "c"), FALSE_FAILURE]
    assert outcome(polled(*records), "accuracy") == "passed"
    assert outcome(polled(*records, time_factor=5), "accuracy") == "failed"


@pytest.mark.parametrize(("status", "claim"), [("none", "unlisted"), ("left", "left"), ("leaving", "leaving")])
def test_a_removal_is_an_accusation_unless_an_operation_explains_it(status: str, claim: str) -> None:
    removal = saw(44, "a", "c", status)
    assert symptoms(polled(removal), "accuracy") == [f"a c running-as-{claim}"]
    assert outcome(polled(prune(5, "c"), removal), "accuracy") == "failed"
    assert outcome(polled(prune(43, "d"), removal), "accuracy") == "failed"
    clone = started(40, "c~2", member="c", address="clone:1")
    for cause in (life(43, "c", "leaving"), force_leave(43, "c"), prune(43, "c"), clone):
        assert outcome(polled(cause, removal), "accuracy") == "passed"
    assert outcome(polled(prune(43, "c"), FALSE_FAILURE), "accuracy") == "failed"


def test_a_clone_excuses_the_accusations_of_the_member_whose_messages_it_takes() -> None:
    accusation = [saw(44, "a", "c", "failed"), saw(46, "a", "c", "alive")]
    for member, expected in (("a", "passed"), ("b", "failed")):
        clone = started(40, f"{member}~2", member=member, address="clone:1")
        assert outcome(polled(clone, *accusation), "accuracy") == expected


def test_only_a_change_from_alive_is_an_accusation() -> None:
    added: list[Record] = [started(40, "e"), saw(41, "a", "e", "failed"), saw(42, "a", "e", "alive")]
    assert outcome(polled(*added), "accuracy") == "passed"


def test_a_member_may_be_accused_until_it_has_started() -> None:
    formed = Waited(8, Agreed(), 3, reached=True, is_startup=True)
    assert outcome(polled(formed, saw(4, "a", "c", "failed")), "accuracy") == "passed"
    assert outcome(polled(formed, saw(10, "a", "c", "failed")), "accuracy") == "failed"


def test_a_run_goes_on_while_an_excused_view_flaps() -> None:
    def flapping(until: int) -> list[Record]:
        return [saw(at, "a", "c", "alive" if at % 2 else "failed") for at in range(92, until)]

    assert verdict(polled(*pause(85, 90, "c"), *flapping(100)), "accuracy").decided_at == 102
    assert outcome(polled(*pause(85, 90, "c"), *flapping(96)), "accuracy") == "passed"


def test_a_clone_excuses_nothing_once_it_has_replaced_the_member() -> None:
    replaced: list[Record] = [crash(5, "c"), started(6, "c~2", member="c", address="clone:1")]
    assert outcome(polled(*replaced, saw(90, "a", "c", "left", address="clone:1")), "accuracy") == "failed"


@pytest.mark.parametrize(
    ("agent", "at", "parameters", "expected"),
    [
        ("c~2", 6, {"allow_clones": True}, "passed"),
        ("c~2", 6, {}, "failed"),
        ("c", 6, {"lenient": True}, "passed"),
        ("c", 6, {"allow_clones": True}, "failed"),
        ("c", 90, {"lenient": True}, "failed"),
        ("b", 6, {"allow_clones": True, "lenient": True}, "failed"),
    ],
)
def test_only_a_clone_or_its_twin_may_exit_because_of_its_name(
    agent: str, at: float, parameters: dict[str, bool], expected: str
) -> None:
    clone = [started(5, "c~2", member="c", address="clone:1"), crash(20, "c~2")]
    assert outcome(history(clone, life(at, agent, "ended")), "no-unexpected-exits", **parameters) == expected


@pytest.mark.parametrize("check", ["accuracy", "convergence"])
def test_a_member_that_never_existed_is_a_violation(check: str) -> None:
    def listing(name: str, *more: Record) -> History:
        return history(fault(5, 10, "delay 1ms"), saw(6, "a", name, "alive"), saw(80, "a", name, "none"), more)

    assert symptoms(listing("phantom"), check) == ["a phantom nonexistent-as-alive"]
    assert outcome(listing("ghost-1"), check) == "failed"
    assert outcome(listing("ghost-1", *fault(5, 30, "flood a")), check) == "passed"
    on_loopback = verdict(with_capabilities(listing("api-1"), replace(MOOT, admits_outsiders=True)), check)
    assert on_loopback.outcome == "passed"
    assert on_loopback.in_full.endswith("not judged: 1 member that the cluster did not start")


# convergence


def test_an_entry_at_an_old_address_has_not_converged() -> None:
    def moved(address: str) -> History:
        own = [saw(12, "c", name, "alive", address="") for name in "abc"]
        others = [saw(13, "a", "c", "alive", address=address), saw(13, "b", "c", "alive", address="new:1")]
        return history(crash(10, "c"), started(11, "c", address="new:1"), own, others)

    assert symptoms(moved("c:1"), "convergence") == ["a c running-as-old-address"]
    assert symptoms(moved("10.9.9.9:1"), "convergence") == ["a c running-as-wrong-address"]
    assert outcome(moved("new:1"), "convergence") == "passed"


@pytest.mark.parametrize(
    ("records", "time_factor", "expected", "decided_at"),
    [
        ([saw(20, "a", "c", "suspect")], 1, "failed", None),
        ([saw(20, "a", "c", "suspect"), saw(49, "a", "c", "alive")], 1, "passed", None),
        ([saw(20, "a", "c", "suspect"), saw(51, "a", "c", "alive")], 1, "failed", None),
        ([saw(20, "a", "c", "suspect")], 5, "inconclusive", 170),
        ([saw(90, "a", "c", "suspect")], 1, "inconclusive", 120),
        ([saw(40, "a", "c", "suspect"), saw(41, "a", "c", "alive"), saw(99, "a", "c", "suspect")], 1, "passed", None),
    ],
)
def test_a_suspect_counts_as_alive_for_30_seconds(
    records: list[Record], time_factor: float, expected: str, decided_at: float | None
) -> None:
    found = verdict(polled(lasting(10, "delay 1ms"), *records, time_factor=time_factor), "convergence", within=10.0)
    assert (found.outcome, found.decided_at) == (expected, decided_at)


@pytest.mark.parametrize("operation", ["partition a,c b,d", "cut b<>d", "cut b>d"])
def test_members_that_a_cut_does_not_concern_are_still_judged(operation: str) -> None:
    run = polled(lasting(10, operation), FALSE_FAILURE)
    assert symptoms(run, "convergence", within=30.0) == ["a c running-as-failed"]


def test_a_brief_fault_does_not_restart_the_clock() -> None:
    wrong = [lasting(10, "delay 1ms"), saw(11, "a", "c", "failed"), saw(50, "a", "c", "alive")]
    assert outcome(polled(*wrong, *pause(30, 31, "d")), "convergence", within=30.0) == "passed"
    assert outcome(polled(*wrong, *pause(30, 30.05, "d")), "convergence", within=30.0) == "failed"
    assert outcome(polled(*wrong, *fault(30, 30.05, "cut d")), "convergence", within=30.0) == "failed"


def apart(*records: Record) -> History:
    """A run in which a and b form one pool, and c and d another."""
    run = history(records, names="abcd")
    crossing = [
        each for each in run.records if isinstance(each, Seen) and (each.observer < "c") != (each.subject < "c")
    ]
    return replace(run, records=[record for record in run.records if record not in crossing])


def test_each_pool_is_judged_by_itself() -> None:
    assert outcome(apart(crash(10, "d"), saw(12, "c", "d", "failed")), "convergence") == "passed"
    assert symptoms(apart(crash(10, "d")), "convergence") == ["c d dead-as-alive"]
    event: list[Record] = [
        EventSent(10, "a", "deploy"),
        EventDelivered(11, "a", "deploy"),
        EventDelivered(11, "b", "deploy"),
    ]
    assert outcome(apart(*event), "delivery") == "passed"


def test_members_that_were_told_to_join_are_one_pool() -> None:
    join = Command(10, Join(("a",), ("c",)), reply=Joined(1, 1))
    assert outcome(apart(join), "convergence", lenient=True) == "failed"
    assert outcome(apart(replace(join, error="wrong label", reply=None)), "convergence") == "passed"
    added: list[Record] = [lasting(5, "delay 1ms"), saw(11, "e", "e", "alive")]
    assert outcome(apart(*added, started(10, "e")), "convergence") == "passed"
    assert outcome(apart(*added, started(10, "e", peers=("a",))), "convergence") == "failed"


# old news


def test_true_news_of_a_start_may_arrive_after_the_next_crash() -> None:
    records: list[Record] = [crash(10, "c"), saw(12, "a", "c", "failed"), started(25, "c"), crash(25.5, "c")]
    late = [saw(25.6, "a", "c", "alive"), saw(28, "a", "c", "failed")]
    assert verdict(history(records, late), "no-resurrection").in_full.endswith("1 return excused by the restart of c")
    assert outcome(history(records, late, saw(30, "a", "c", "alive")), "no-resurrection") == "failed"
    assert outcome(history(records, saw(80, "a", "c", "alive")), "no-resurrection") == "failed"


def test_no_news_is_newer_than_a_leave_or_than_a_crash_in_the_dark() -> None:
    back = saw(30, "a", "c", "alive")
    leave = [*pause(5, 8, "c"), life(10, "c", "leaving"), saw(11, "a", "c", "left"), life(12, "c", "left")]
    assert outcome(history(leave, back), "no-resurrection") == "failed"
    clone = [started(6, "c~2", member="c"), crash(11.5, "c~2")]
    assert outcome(history(leave, clone, back), "no-resurrection") == "passed"  # it has refuted the leave
    dark = [lasting(10, "cut c"), crash(10.01, "c"), saw(15, "a", "c", "failed")]
    assert outcome(history(dark, back), "no-resurrection") == "failed"


def test_a_dead_member_that_is_forced_to_leave_must_not_stay_failed() -> None:
    forced: list[Record] = [crash(10, "c"), saw(12, "a", "c", "failed"), saw(12, "b", "c", "failed")]
    forced += [force_leave(20, "c"), saw(21, "a", "c", "left")]
    assert symptoms(history(forced), "left-stays-left") == ["b c left-as-failed"]
    assert outcome(history(forced, saw(22, "b", "c", "left")), "left-stays-left") == "passed"


def test_a_sample_at_the_moment_of_a_restart_belongs_to_the_old_process() -> None:
    run = history(Sample(10, "c", ltime=7), crash(10, "c"), started(10, "c"), Sample(11, "c", ltime=1))
    assert outcome(run, "monotonic-incarnations") != "failed"


@pytest.mark.parametrize("operation", ["cut a", "drop leave-intent all>a"])
def test_an_observer_that_missed_a_leave_must_learn_of_it_from_a_peer(operation: str) -> None:
    leave: list[Record] = [life(10, "c", "leaving"), life(12, "c", "left"), saw(12, "b", "c", "left")]
    missed = [*leave, *fault(9, 14, operation), saw(15, "a", "c", "failed")]
    assert symptoms(history(missed), "left-stays-left") == ["a c left-as-failed"]
    assert outcome(history(missed, saw(40, "a", "c", "left")), "left-stays-left") == "passed"
    assert outcome(history(missed, crash(13, "b")), "left-stays-left") == "passed"
    assert symptoms(history(missed[:-1], crash(13, "b")), "left-stays-left") == ["a c left-as-alive"]


def test_a_member_is_blamed_only_for_news_that_a_running_process_still_has() -> None:
    leave: list[Record] = [life(10, "d", "leaving"), saw(11, "a", "d", "left"), life(12, "d", "left")]
    failed = [saw(18, "b", "d", "failed"), saw(18, "c", "d", "failed")]
    restart = [crash(15, "a"), started(16, "a")]
    assert len(symptoms(polled(*leave, *failed), "left-stays-left")) == 2
    assert outcome(polled(*leave, *failed, *restart), "left-stays-left") != "failed"
    told = saw(11, "b", "d", "left")
    assert symptoms(polled(*leave, told, failed[1], *restart), "left-stays-left") == ["c d left-as-failed"]


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([saw(11, "a", "c", "none"), crash(20, "b"), saw(60, "a", "c", "failed")], "a c left-as-failed"),
        ([crash(20, "b")], "a c left-as-alive"),
        ([lasting(5, "loss 1%"), saw(11, "b", "c", "left"), saw(15, "a", "c", "failed")], "a c left-as-failed"),
    ],
)
def test_neither_an_exit_nor_noise_excuses_every_entry_of_a_member_that_left(
    records: list[Record], expected: str
) -> None:
    assert symptoms(history(life(10, "c", "leaving"), life(11, "c", "left"), records), "left-stays-left") == [
        expected
    ]


def test_brief_faults_without_a_break_are_an_excuse() -> None:
    def judged(period: float) -> str:
        cuts = [fault(30 + period * n, 30.9 + period * n, ["cut c", "partition c"][n % 2]) for n in range(12)]
        return outcome(history(*cuts, FALSE_FAILURE), "accuracy")

    assert (judged(0.75), judged(1.0)) == ("passed", "failed")


def test_a_paused_observer_may_find_the_last_messages_of_a_member_that_has_crashed() -> None:
    views = [saw(30.1, "b", "c", "failed"), saw(30.6, "b", "c", "alive"), saw(36, "b", "c", "failed")]
    assert outcome(history(crash(10, "c"), pause(10.01, 30, "b"), views), "no-resurrection") == "passed"
    assert outcome(history(crash(10, "c"), pause(20, 30, "b"), views), "no-resurrection") == "failed"


@pytest.mark.parametrize(
    ("status", "paused_at", "expected"), [("none", 12, "passed"), ("failed", 12, "failed"), ("none", 20, "failed")]
)
def test_a_view_that_has_forgotten_a_member_may_believe_one_that_slept_through_its_crash(
    status: str, paused_at: float, expected: str
) -> None:
    views = [saw(15, "a", "c", "failed"), saw(30, "a", "c", status), saw(41, "a", "c", "alive")]
    assert outcome(history(crash(10, "c"), pause(paused_at, 40, "b"), views), "no-resurrection") == expected


def test_a_member_whose_leave_was_refused_is_judged_like_any_other() -> None:
    assert outcome(polled(life(10, "c", "leaving"), FALSE_FAILURE), "accuracy") == "passed"
    refused = life(10, "c", "leaving"), life(10.1, "c", "stayed")
    assert symptoms(polled(*refused, saw(12, "a", "c", "failed")), "accuracy") == ["a c running-as-failed"]
    assert symptoms(polled(*refused, saw(12, "c", "a", "failed")), "convergence") == ["c a running-as-failed"]


def test_a_prune_is_due_once_its_news_can_arrive() -> None:
    pruned = [crash(5, "d"), prune(20, "d"), saw(21, "a", "d", "none")]
    assert outcome(history(pruned, lasting(10, "partition a"), names="abcd"), "prune-removes-dead") == "passed"
    assert (
        outcome(history(pruned, lasting(10, "drop leave-intent a>all"), names="abcd"), "prune-removes-dead")
        == "passed"
    )
    assert outcome(history(pruned, fault(10, 30, "partition a"), names="abcd"), "prune-removes-dead") == "failed"


def test_no_prune_is_due_across_a_split_that_nobody_can_repair() -> None:
    apart = [saw(15, pair[0], pair[1], "none") for pair in ("ab", "ba", "ac", "ca")]
    removals = [prune(14, member) for member in "abc"]
    pruned = [crash(5, "d"), prune(20, "d"), saw(21, "a", "d", "none")]
    assert outcome(history(removals, apart, pruned, names="abcd"), "prune-removes-dead") == "passed"


# the lab's own failures

STALL = Overload(43, 25, "machine")
MISSED = Obstacle("c has exited, but a lists it as alive", Symptom("a", "c", Truth.DEAD, Claim.ALIVE))
SLOW_DETECTION = [crash(17, "c"), saw(44, "a", "c", "failed"), saw(44, "b", "c", "failed")]


@pytest.mark.parametrize(
    ("check", "parameters", "records"),
    [
        ("accuracy", {}, [FALSE_FAILURE]),
        ("detection", {"within": 20.0}, SLOW_DETECTION),
        ("convergence", {"within": 20.0}, SLOW_DETECTION),
        ("delivery", {"within": 20.0}, [EventSent(17, "a", "e"), *(EventDelivered(44, name, "e") for name in "abc")]),
        ("http-responds", {}, [HttpProbe(10, "a", 0.1), HttpProbe(17.9, "a", 25.2)]),
        ("operations-succeed", {}, [Command(43.1, Join(("a",), ("b",)), 25.2, error="timeout")]),
        ("goals-reached", {}, [Waited(43.1, Agreed(), 30, False, obstacles=(MISSED,))]),
        ("no-unexpected-exits", {}, [life(44, "c", "ended")]),
    ],
)
def test_a_violation_that_a_stall_explains_is_inconclusive(
    check: str, parameters: dict[str, float], records: list[Record]
) -> None:
    assert outcome(history(records), check, **parameters) == "failed"
    found = verdict(history(records, STALL), check, **parameters)
    assert found.outcome == "inconclusive"
    assert found.in_full.startswith("the machine stood still for 25.0s at 18.0s, which may explain this: ")
    assert outcome(history(records, replace(STALL, at=99, seconds=2)), check, **parameters) == "failed"


@pytest.mark.parametrize("check", ["detection", "convergence"])
def test_a_stall_does_not_explain_a_crash_that_is_never_detected(check: str) -> None:
    assert outcome(history(crash(17, "c"), STALL), check, within=20.0) == "failed"
    assert verdict(history(crash(17, "c"), STALL, end=50), check, within=20.0).decided_at == 63


def test_dropped_packets_explain_a_false_failure_but_a_brief_stall_does_not() -> None:
    dropped = Overload(43, 1, "switch", dropped=900)
    assert "dropped 900 packets" in verdict(history(dropped, FALSE_FAILURE), "accuracy").in_full
    assert outcome(history(dropped, FALSE_FAILURE), "accuracy") == "inconclusive"
    assert outcome(history(Overload(43, 0.3, "machine"), FALSE_FAILURE), "accuracy") == "failed"


def test_a_series_of_brief_stalls_counts_as_one() -> None:
    stalls = [Overload(at, 0.9, "machine") for at in range(34, 44)]
    assert outcome(history(stalls, FALSE_FAILURE), "accuracy") == "inconclusive"


@pytest.mark.parametrize(("seen_at", "expected"), [(40.4, "inconclusive"), (40.6, "failed")])
def test_a_goal_that_the_next_poll_may_show_is_not_missed(seen_at: float, expected: str) -> None:
    wait = Waited(40, Agreed(), 30, False, obstacles=(MISSED,))
    assert outcome(polled(crash(10, "c"), wait, saw(seen_at, "a", "c", "failed")), "goals-reached") == expected


@pytest.mark.parametrize(
    ("began", "ended", "end", "expected", "needs_time"),
    [
        (11, 20, 100, "inconclusive", False),
        (11, 56, 100, "failed", False),  # it outlasts the stall's effects
        (2, 20, 100, "failed", False),  # it began before the stall
        (11, 56, 20, "inconclusive", True),
    ],
)
def test_a_stall_excuses_the_same_for_a_users_checker_as_for_at_most(
    began: float, ended: float, end: float, expected: str, needs_time: bool
) -> None:
    @checker
    def one_leader(run: Run) -> Verdict:
        return run.never(lambda state: "two" if state.values("role").get("b") == "leader" else None, longer_than=1)

    roles = [Value(1, "a", "role", "leader"), *(Value(1, name, "role", "follower") for name in "bc")]
    roles += [Value(began, "b", "role", "leader"), Value(ended, "b", "role", "follower")]
    records: list[Record] = [Overload(10, 1.5, "machine"), *(role for role in roles if role.at < end)]
    run = with_capabilities(history(records, end=end), POLLED)
    for found in (one_leader(run), verdict(run, "at-most")):
        assert (found.outcome, found.decided_at is not None) == (expected, needs_time)


@pytest.mark.parametrize(("times", "expected"), [([], "inconclusive"), ([20], "inconclusive"), ([20, 50], "failed")])
def test_a_stall_must_explain_all_evidence_of_a_users_checker(times: list[float], expected: str) -> None:
    @checker
    def broken(_run: Run) -> Verdict:
        return failed("wrong", [Evidence(at, "wrong") for at in times])

    assert broken(history(Overload(10, 1.5, "machine"))).outcome == expected


@pytest.mark.parametrize("check", ["detection", "convergence"])
def test_a_list_that_hangs_is_named_and_its_old_content_is_not_judged(check: str) -> None:
    records = [Listing(9, "a", is_readable=False), crash(10, "d"), saw(12, "b", "d", "failed")]
    found = verdict(polled(*records, saw(12, "c", "d", "failed")), check)
    assert found.outcome == "inconclusive"
    assert found.in_full.startswith("the member list of a could not be read")
    assert symptoms(polled(*records), check) == ["c d dead-as-alive"]
    assert "a d dead-as-alive" in symptoms(polled(*records, Listing(20, "a", is_readable=True)), check)

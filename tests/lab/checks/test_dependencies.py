"""The default checks for members that meet through a database: a, b and c are polled, and d has no list."""

import pytest
from msgspec.structs import replace

from moot.lab.checks.judge import judge
from moot.lab.history.capabilities import Capabilities, Observable
from moot.lab.history.history import History
from moot.lab.history.records import Life, LifeEvent, Listing, Record, Seen, Value
from moot.lab.language.scenario import Scenario
from moot.lab.runs.headlines import headline_of
from tests.support.runs import (
    POLLED,
    crash,
    fault,
    history,
    life,
    outcome,
    pause,
    saw,
    started,
    symptoms,
    with_capabilities,
)

DATABASE = Capabilities("database", (), is_exact=False)
DATABASE_WITH_VALUES = replace(POLLED, program="database", observables=(Observable.VALUES,))
DATABASES = {"bare": DATABASE, "with values": DATABASE_WITH_VALUES}
LOSSES: dict[str, list[Record]] = {
    "crash": [crash(10, "d"), started(20, "d")],
    "leave": [life(10, "d", "leaving"), life(10.5, "d", "left"), started(20, "d")],
    "quick restart": [crash(10, "d"), started(10.2, "d")],
    "pause": pause(10, 20, "d"),
    "cut": fault(10, 20, "cut b<>d"),
    "one-way cut": fault(10, 20, "cut d>b"),
}
DROPPED = [saw(15, "a", "b", "failed"), saw(22, "a", "b", "alive")]


def run_of(*records: Record, d: Capabilities = DATABASE) -> History:
    run = replace(history(started(0, "d"), records, end=300), names=list("abcd"))
    return with_capabilities(with_capabilities(run, POLLED), d, "d")


@pytest.mark.parametrize("loss", LOSSES.values(), ids=LOSSES)
@pytest.mark.parametrize("d", DATABASES.values(), ids=DATABASES)
def test_a_lost_database_excuses_the_views_until_it_is_back(loss: list[Record], d: Capabilities) -> None:
    correct = run_of(*loss, *DROPPED, d=d)
    assert outcome(correct, "accuracy", lenient=True) == outcome(correct, "convergence", lenient=True) == "passed"

    never_returns = run_of(*loss, DROPPED[0], d=d)
    assert symptoms(never_returns, "convergence", lenient=True) == ["a b running-as-failed"]
    assert outcome(run_of(*loss, saw(60, "a", "b", "failed"), d=d), "accuracy", lenient=True) == "failed"


def test_a_check_that_the_scenario_names_accepts_no_such_excuse() -> None:
    assert outcome(run_of(*LOSSES["crash"], *DROPPED), "accuracy") == "failed"


@pytest.mark.parametrize(
    "run",
    [
        run_of(Life(10, "d", LifeEvent.ENDED, exit_code=0), *DROPPED),
        run_of(crash(10, "d"), *DROPPED, d=replace(DATABASE, sends_heartbeats=True)),
        run_of(saw(1, "a", "d", "alive"), crash(10, "d"), *DROPPED),
        run_of(crash(5, "c"), *fault(10, 20, "cut c<>d"), *DROPPED),
    ],
    ids=["a client that has finished", "a client with heartbeats", "a listed member", "a cut from a dead member"],
)
def test_other_losses_excuse_nothing(run: History) -> None:
    assert symptoms(run, "accuracy", lenient=True) == ["a b running-as-failed"]


def test_a_process_that_stays_down_does_not_excuse_the_rest_of_the_run_in_silence() -> None:
    def headline(*records: Record) -> str:
        return str(headline_of(judge(Scenario(name="run"), run_of(crash(10, "d"), *records), lambda scenario: [])))

    assert headline().startswith("passed: ")  # no check needs the excuse
    assert headline(*DROPPED).startswith("inconclusive: accuracy: the run ended during noise (the exit of d)")


def workers(*records: Record, d: Capabilities = DATABASE) -> History:
    """A run in which a, b and c report only their leader."""
    leaders = [Value(1, name, "leader", "a") for name in "abc"]
    run = history(started(0, "d"), leaders, records, end=300)
    joined = [
        started(0, record.agent, peers=("a",)) if record.at == 0 and isinstance(record, Life) else record
        for record in run.records
        if not isinstance(record, Seen)
    ]
    run = with_capabilities(
        replace(run, names=list("abcd"), records=joined), replace(POLLED, observables=(Observable.VALUES,))
    )
    return with_capabilities(run, d, "d")


@pytest.mark.parametrize(
    "loss",
    [[crash(10, "d"), started(60, "d")], pause(10, 60, "d"), fault(10, 60, "cut b<>d")],
    ids=["crash", "pause", "cut"],
)
@pytest.mark.parametrize(("until", "expected"), [(65, "passed"), (95, "failed")])
@pytest.mark.parametrize("d", DATABASES.values(), ids=DATABASES)
def test_a_lost_database_excuses_the_silence_of_members_without_a_list(
    loss: list[Record], until: float, expected: str, d: Capabilities
) -> None:
    run = workers(*loss, Listing(11, "b", is_readable=False), Listing(until, "b", is_readable=True), d=d)
    assert outcome(run, "responsiveness") == expected


@pytest.mark.parametrize(
    "d", [*DATABASES.values(), replace(POLLED, program="database")], ids=[*DATABASES, "with a list"]
)
def test_the_loss_of_a_member_does_not_excuse_its_own_program(d: Capabilities) -> None:
    no_failover = workers(crash(10, "a"), started(200, "a", peers=("b",)), Value(201, "a", "leader", "a"), d=d)
    assert outcome(no_failover, "same-value", lenient=True) == "failed"

    stuck = workers(crash(10, "a"), Listing(11, "b", is_readable=False), Listing(95, "b", is_readable=True), d=d)
    assert outcome(stuck, "responsiveness") == "failed"

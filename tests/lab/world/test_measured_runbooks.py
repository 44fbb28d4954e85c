"""The simulator must give the verdicts that real Consul and Nomad gave, unless their table says why it does not.

`bench.bench_runbooks` writes the tables `consul` and `nomad`. The model was developed with the runbooks of
`consul-development`, so those do not count for the figures in benchmarks.md.
"""

import pytest

from bench.bench_runbooks import DECIDED, PROGRAMS, figures
from bench.sections import saved_rows
from moot.lab.checks.verdicts import Outcome
from tests.support.runbooks import Measured, generate_runbook, quorum_of, read_table, simulate

SEEDS = range(1, 7)
"""All must fail an unsafe runbook, but only one must pass a safe one. That can contain a race: in runbook-87, a
server that was cut off sometimes finds its peers too late for its vote."""
ROWS = [row for name in (*PROGRAMS, "consul-development") for row in read_table(name) if row.outcome in DECIDED]


def expected_of_simulator(row: Measured) -> Outcome:
    opposite = Outcome.FAILED if row.outcome is Outcome.PASSED else Outcome.PASSED
    return opposite if row.reason else row.outcome


@pytest.mark.slow
@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.runbook.name)
def test_the_simulator_gives_the_real_verdict_unless_the_table_has_a_reason(row: Measured) -> None:
    outcomes = (quorum_of(simulate(row.runbook, seed)).outcome for seed in SEEDS)
    expected = expected_of_simulator(row)
    agree = all if expected is row.outcome is Outcome.FAILED else any
    assert agree(outcome is expected for outcome in outcomes), f"{row.runbook}: {row.reason or row.outcome}"


def test_the_published_figures_are_those_of_the_tables() -> None:
    for program, *published in saved_rows("runbooks"):
        outcomes = [(row.outcome, expected_of_simulator(row)) for row in read_table(program)]
        assert tuple(map(int, published)) == figures(outcomes)
    assert [program for program, *_ in saved_rows("runbooks")] == list(PROGRAMS)


def test_the_figures_leave_out_undecided_runs_and_count_missed_losses() -> None:
    passed, failed = Outcome.PASSED, Outcome.FAILED
    outcomes = [(passed, passed), (passed, failed), (failed, failed), (failed, passed), (Outcome.ERROR, passed)]
    assert figures(outcomes) == (5, 4, 2, 2, 1)


@pytest.mark.slow
def test_about_half_of_the_generated_runbooks_are_unsafe() -> None:
    outcomes = [quorum_of(simulate(generate_runbook(seed))).outcome for seed in range(101, 131)]
    assert min(outcomes.count(Outcome.PASSED), outcomes.count(Outcome.FAILED)) >= 10

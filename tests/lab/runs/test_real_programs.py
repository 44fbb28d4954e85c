"""The known outcomes of real programs in the built-in scenarios. `make findings` performs all of these runs."""

import re
from pathlib import Path

import pytest

from moot.lab.checks.results import RunOutcome, Trial
from moot.lab.runs import library
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.real import run_on_agents
from tests.peers.programs import consul_binary
from tests.support.simulated import do, scenario_of, wait

ALWAYS_FAILS = {
    "serf": {"snapshot-in-outage", "replaced-pod", "prune-live-ghost", "zombie-after-prune"},
    "nomad": {"prune-live-ghost", "zombie-after-prune"},
    "consul": {"replaced-pod", "prune-live-ghost", "zombie-after-prune"},
    "alertmanager": {"reused-address"},
    "valkey": {"forgotten-node", "all-move"},
    "nats": {"lost-route"},
}
MAY_FAIL = {
    "serf": {
        "leaving-after-rejoin",
        "leaving-after-force-leave",
        "prune-after-leave",
        "alone-after-restart",
        "versions-after-restart",
        "tags-after-restart",
    },
    "nomad": {"servers-return", "replaced-pod", "prune-after-cleanup"},
    # versions after 1.7.3 pass leave-twice
    "consul": {"servers-return", "leaving-after-move", "leaving-after-pause", "leave-twice"},
}
FINDINGS = Path(__file__).parents[3] / "docs" / "background" / "findings.md"


@pytest.mark.parametrize("program", ["moot", *ALWAYS_FAILS])
def test_the_findings_are_the_expected_ones(program: str) -> None:
    """Confirm a new violation in the program's own log before you add it above."""
    row = rf"\| \[([\w-]+)\]\(\S+\) \| {program} \S+ \| \d+ of \d+ \|"
    failed = set(re.findall(row, FINDINGS.read_text(), re.IGNORECASE))
    assert failed - MAY_FAIL.get(program, set()) == ALWAYS_FAILS.get(program, set())


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder", "user_namespaces", "serf_binary")
def test_a_bug_in_a_real_program_fails_the_run() -> None:
    scenario = library.for_program(library.scenario("replaced-pod"), "serf", built_in=True)
    (result,) = run_on_agents([Trial(library.quick(scenario), 1)], 1, print)
    assert result.outcome is RunOutcome.FAILED, headline_of(result)


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder", "user_namespaces")
def test_consul_servers_that_start_apart_pass_a_late_join() -> None:
    """They send nothing while they are alone, which is no idle rate for `traffic-settles`."""
    consul_binary()
    scenario = scenario_of(do("join 1 2,3", after=15), wait("agreed"), size=3, program="consul", join=False)
    (result,) = run_on_agents([Trial(scenario, 1)], 1, print)
    assert result.outcome is RunOutcome.PASSED, headline_of(result)

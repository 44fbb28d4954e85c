"""The table of hostile networks counts real damage, and reports a case without a fault as not measured."""

import pytest

from bench.networks.table import NotMeasured, compare
from bench.networks.trial import Trial, require_packets
from tests.support.networks.agents import Program
from tests.support.networks.hosts import Rule
from tests.support.networks.network import Network
from tests.support.processes import TIMEOUT

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.peer, pytest.mark.usefixtures("serf_binary")]


@pytest.mark.parametrize("program", Program)
def test_a_trial_counts_the_failures_and_events_of_an_isolated_member(
    network: Network, program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.networks.trial.LOST_AFTER", 1.0)
    trial = Trial(network, program)
    sender, isolated = trial.start_pool("-profile=local", lans=(1, 2))
    network.router.apply(Rule("forward", "", "drop"))
    trial.time_until(lambda: bool(sender.failures() and isolated.failures()), TIMEOUT)
    outcome = trial.finish()
    assert outcome.false_failures == 2
    assert outcome.lost_events == len(sender.events() - isolated.events()) > 0
    assert outcome.late_events > 0


@pytest.mark.usefixtures("network")
def test_a_case_whose_rule_matches_no_packet_is_not_measured() -> None:
    def harmless(trial: Trial) -> None:
        require_packets(trial.network.router.apply(Rule("forward", "", "drop")))

    assert list(compare([harmless], 2)) == [NotMeasured(harmless, "moot: the fault did not take effect")]

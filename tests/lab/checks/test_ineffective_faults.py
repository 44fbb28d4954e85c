"""A fault for a protocol or a port that no packet used makes a run inconclusive."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from moot.lab.checks.ineffective_faults import ineffective_faults
from moot.lab.history.history import History
from moot.lab.history.records import Carried, FaultBegan, PacketKind, Record
from moot.lab.language.operations import Drop, LinkOperation
from moot.lab.language.scenario import Scenario, Step
from moot.lab.runs import library
from tests.cli.commands import moot
from tests.support.simulated import do, scenario_of

ONLY_TCP = [Carried(0.0), Carried(0.1, (PacketKind("tcp", ("raft",)),))]


def idle_in(scenario: Scenario, *records: Record) -> list[str]:
    """The idle faults, if all faults on links have begun."""
    operations = [operation for step in scenario.steps if isinstance(step, Step) for operation in step.do]
    began = [FaultBegan(1.0, each) for each in operations if isinstance(each, LinkOperation)]
    return ineffective_faults(scenario, History(records=[*records, *began]))


@pytest.mark.parametrize(
    ("fault", "unused"),
    [
        ("cut 1 udp", "UDP"),
        ("loss 10% port http", "the port http"),
        ("reject 1 udp port raft", "UDP on the port raft"),
        ("cut 1 tcp port raft", None),
        ("cut 1 tcp", None),
        ("cut 1", None),
    ],
)
def test_a_fault_is_idle_if_no_packet_had_its_protocol_and_port(fault: str, unused: str | None) -> None:
    expected = [f"`{fault}` had no effect, because no packet between members used {unused}"] if unused else []
    assert idle_in(scenario_of(do(fault)), *ONLY_TCP) == expected


def test_steps_that_may_fail_and_networks_that_see_no_packets_are_exempt() -> None:
    step = do("cut 1 udp")
    assert idle_in(scenario_of(step), Carried(0.0))
    assert not idle_in(scenario_of(step))
    assert not idle_in(scenario_of(replace(step, allow_failure=True)), *ONLY_TCP)


def test_built_in_scenarios_rely_only_on_protocols_that_they_ask_for() -> None:
    for scenario in map(library.scenario, library.names()):
        operations = [operation for step in scenario.steps if isinstance(step, Step) for operation in step.do]
        needs_memberlist = "memberlist" in scenario.needs or any(
            isinstance(operation, Drop) for operation in operations
        )
        kinds = [PacketKind(each) for each in ("udp", "tcp") if each in scenario.needs or needs_memberlist]
        assert idle_in(scenario, Carried(0.0, tuple(kinds))) == [], scenario.name


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("user_namespaces", "own_state_folder")
def test_a_real_run_and_its_saved_history_name_only_the_idle_fault(tmp_path: Path) -> None:
    file = tmp_path / "idle.toml"
    file.write_text("""
        name = "idle"
        cluster = { size = 2, network = "namespaces" }
        step = [{ do = ["delay 1ms udp port gossip", "delay 1ms tcp", "cut 1 port http"], for = "500ms" }]
        expect = [{ check = "operations-succeed" }]
    """)
    ran = moot("lab", "run", str(file), "--report", str(tmp_path / "report"))
    judged = moot("lab", "judge", str(tmp_path / "report" / "idle-real-1.jsonl"))
    reason = "`cut moot-1 port http` had no effect, because no packet between members used the port http"
    for done in (ran, judged):
        assert done.returncode == 2, done
        assert f"\n  faults: {reason}. Choose a protocol" in done.stdout

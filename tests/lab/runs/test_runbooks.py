"""The runbooks in the guide run unchanged on every program."""

import os
import re
import subprocess
import sys
from base64 import b64encode
from pathlib import Path

import pytest
from msgspec.structs import replace

from moot.lab.checks.results import FailFast, RunOutcome, Trial
from moot.lab.language.goals import parse_goal
from moot.lab.language.keys import key_of
from moot.lab.language.scenario import Step, Wait
from moot.lab.language.syntax import parse_operation
from moot.lab.runs import library, simulated
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.real import RunOptions, run_on_agents
from moot.lab.runs.scenario_file import load
from tests.conftest import require_tool

GUIDE = Path(__file__).parents[3] / "docs" / "guides" / "runbooks.md"
RUNBOOKS = {each.name: each for each in map(load, re.findall(r"```toml\n(.*?)```", GUIDE.read_text(), re.DOTALL))}


@pytest.mark.parametrize("name", ["replace-server", "rotate-key"])
def test_a_runbook_passes_in_the_simulator(name: str) -> None:
    result = simulated.run(RUNBOOKS[name])
    assert result.outcome is RunOutcome.PASSED, headline_of(result)


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder", "user_namespaces")
@pytest.mark.parametrize(
    ("name", "program"),
    [("rotate-key", "moot"), ("rotate-key", "nomad"), ("rotate-key", "consul"), ("replace-server", "consul")],
)
def test_a_runbook_passes_on_real_programs(name: str, program: str) -> None:
    """Nomad takes a minute to notice a dead server, so only Consul replaces one."""
    if program != "moot":
        require_tool(program, f"HashiCorp's {program}")
    (result,) = run_on_agents([Trial(library.for_program(RUNBOOKS[name], program, built_in=False), 1)], 1, print)
    assert result.outcome is RunOutcome.PASSED, headline_of(result)
    if name == "rotate-key":
        assert "3 members with the keyring [new]" in [verdict.summary for _, verdict in result.verdicts]
        history = "".join(result.history.dump())
        assert not any(b64encode(key_of(word)).decode() in history for word in ("old", "new"))


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.timeout(300)
@pytest.mark.usefixtures("own_state_folder", "user_namespaces")
@pytest.mark.parametrize(
    ("gate", "code", "verdict"),
    [("voters=3", 0, "PASSED replace (real, seed 0)"), ("agreed", 1, "after `restart moot-2`, 1 of 2 voters")],
)
def test_the_script_passes_on_consul_only_with_the_right_gate(gate: str, code: int, verdict: str, tmp_path) -> None:
    require_tool("consul", "HashiCorp's consul")
    (script,) = re.findall(r"```sh\n(#!.*?)```", GUIDE.read_text(), re.DOTALL)
    (command,) = re.findall(r"^\$ (moot cluster run .*)", GUIDE.read_text(), re.MULTILINE)
    (tmp_path / "replace.sh").write_text(script.replace("voters=3", gate, 1))
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        command.split(), cwd=tmp_path, env={**os.environ, "PATH": path}, capture_output=True, text=True, check=False
    )
    assert (done.returncode, verdict in done.stderr) == (code, True), done.stderr


def test_the_wrong_runbook_gets_the_verdict_that_the_guide_shows() -> None:
    result = simulated.run(RUNBOOKS["hasty-replacement"], 1)
    assert f"FAILED {result}\n  {headline_of(result).reason}\n" in GUIDE.read_text()


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder", "user_namespaces")
@pytest.mark.parametrize("program", ["moot", "nomad"])
def test_a_lost_quorum_ends_a_real_run_early(program: str) -> None:
    if program != "moot":
        require_tool(program, f"HashiCorp's {program}")
    steps = Step(do=(parse_operation("restart all"),)), Wait(until=parse_goal("voters=4"), within=3600.0)
    endless = replace(RUNBOOKS["hasty-replacement"], steps=steps)
    trial = Trial(library.for_program(endless, program, built_in=False), 1)
    (result,) = run_on_agents([trial], 1, print, RunOptions(fail_fast=FailFast.ALWAYS, keeps_failed=False))
    assert (result.outcome, [expect.check for expect, _ in result.verdicts]) == (RunOutcome.FAILED, ["quorum"])
    assert "after `restart 1-3`" in headline_of(result).reason


def test_same_keys_names_the_clusters_keys_but_reveals_none() -> None:
    literal = b64encode(bytes(32)).decode()
    result = simulated.run(
        load(f'name = "x"\ncluster.keys = ["old", "{literal}"]\nexpect = [{{ check = "same-keys" }}]')
    )
    assert result.verdicts[0][1].summary == "5 members with the keyring [old, key-66687aad]"

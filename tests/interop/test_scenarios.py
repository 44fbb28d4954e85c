"""Incidents in which moot could mislead real Serf agents. The simulator has none of those."""

from pathlib import Path

import pytest

from tests.cli.commands import moot


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.timeout(600)
@pytest.mark.usefixtures("serf_binary", "user_namespaces", "own_state_folder")
@pytest.mark.parametrize(
    "name", ["moot-member-stays-leaving", "restart-ties-with-force-leave", "stale-prune-hides-serf-member"]
)
def test_all_agents_list_a_running_member_as_alive(name: str) -> None:
    done = moot("lab", "run", str(Path(__file__).parent / "scenarios" / f"{name}.toml"))
    assert done.returncode == 0, done.stdout + done.stderr

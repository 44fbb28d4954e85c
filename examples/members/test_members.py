"""Tests that `/v1/agent/members` has each member's current tags and protocol versions after a fault.

Run them with `pytest examples/members`. The second test needs `serf` in PATH.
"""

from pathlib import Path
from typing import Any

import pytest

from moot.testing import BlockingCluster

# A second Serf agent would keep listing the old version of the first; see docs/background/findings.md.
GROUPS = [{"name": "moot", "size": 2}, {"name": "serf", "size": 1, "program": "serf", "config": "protocol-4.json"}]


def entries(cluster: BlockingCluster, name: str) -> list[Any]:
    """The member's entry in `/v1/agent/members` of each moot agent. Raises KeyError if an agent does not list it."""
    found = []
    for agent in cluster.agents:
        if agent.program == "moot":
            members = {member["Name"]: member for member in cluster.client(agent.name).members()["Members"]}
            found.append(members[name])
    return found


@pytest.mark.moot(4, pool="serf", tags={"color": "red"})
def test_a_new_tag_arrives_after_a_partition(moot_cluster: BlockingCluster) -> None:
    def colors() -> list[str]:
        return [entry["Tags"]["color"] for entry in entries(moot_cluster, "moot-3")]

    with moot_cluster.fault("partition 1-2 3-4"):
        moot_cluster.do("tag 3 color=blue")
        moot_cluster.until("pools 2")
        assert colors() == ["red", "red", "blue", "blue"]
    moot_cluster.until("agreed")
    assert colors() == ["blue", "blue", "blue", "blue"]


@pytest.mark.moot(group=GROUPS)
def test_a_new_protocol_version_arrives_after_a_quick_restart(
    moot_cluster: BlockingCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def versions() -> list[int]:
        return [entry["DelegateCur"] for entry in entries(moot_cluster, "serf-1")]

    assert versions() == [4, 4]
    monkeypatch.chdir(Path(__file__).parent)  # an operation's paths begin at the working directory
    moot_cluster.do("restart serf-1 config protocol-5.json")
    moot_cluster.until("agreed")
    assert versions() == [5, 5]
    moot_cluster.check()

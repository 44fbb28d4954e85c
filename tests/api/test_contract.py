"""Real agents respond as recorded in tests/vectors/http."""

import json
from typing import Any

import pytest

from tests.api.contract import CASES, check
from tests.api.situations import SITUATIONS
from tests.support.agents import Agent, Pool

pytestmark = pytest.mark.live


def groups() -> dict[str, list[str]]:
    """Group the cases that can share a pool. A case that may change its pool runs alone."""
    found: dict[str, list[str]] = {}
    for name, case in CASES.items():
        for agent in case["agent"].split("|"):
            changes = name.startswith(("force_leave/", "join/")) and agent not in ("server", "dev", "client")
            found.setdefault(f"{agent}: {name}" if changes else agent, []).append(name)
    return found


@pytest.mark.parametrize("group", groups())
def test_responses_are_as_recorded(group: str) -> None:
    failures = []
    with Pool() as pool:
        SITUATIONS[group.partition(": ")[0]](pool)
        for name in groups()[group]:
            # move the addresses to this pool's network, also in regular expressions
            case = json.dumps(CASES[name]).replace("127.0.0.", pool.net.prefix)
            case = case.replace(r"127\\.0\\.0\\.", pool.net.prefix.replace(".", r"\\."))
            try:
                replay(json.loads(case), *pool.agents)
            except AssertionError as failure:
                failures.append(f"{name}: {failure}")
    assert not failures, "\n".join(failures)


def replay(case: dict[str, Any], first: Agent, *others: Agent) -> None:
    """Send a case's request to the first agent, and check the response and its effects."""
    check(case["response"], first.request(**case["request"]))
    if "then_servers" in case:
        assert first.request("GET", "/v1/agent/servers").json() == case["then_servers"]
    for agent in (first, *others):
        for name, status in case.get("then_status" if agent is first else "then_status_others", {}).items():
            agent.wait_for_status(name, status)

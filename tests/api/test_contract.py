"""Real agents respond as recorded in tests/vectors/http."""

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.api.contract import CASES, check
from tests.api.situations import SITUATIONS, Agent, Stage, staged

pytestmark = pytest.mark.live


def groups() -> dict[str, list[str]]:
    """Cases that can share their agents. Those that may change a pool have one of their own."""
    found: dict[str, list[str]] = {}
    for name, case in CASES.items():
        for agent in case["agent"].split("|"):
            changes = name.startswith(("force_leave/", "join/")) and agent not in ("server", "dev", "client")
            found.setdefault(f"{agent}: {name}" if changes else agent, []).append(name)
    return found


@pytest.mark.parametrize("group", groups())
def test_responses_are_as_recorded(group: str, tmp_path: Path) -> None:
    failures = []
    with staged(tmp_path, SITUATIONS[group.partition(": ")[0]]) as stage:
        for name in groups()[group]:
            try:
                run(stage, stage.place.moved(CASES[name]))
            except AssertionError as failure:
                failures.append(f"{name}: {failure}")
    assert not failures, "\n".join(failures)


def run(stage: Stage, case: dict[str, Any]) -> None:
    """Ask the first agent, and look at what has changed."""
    asked, *others = stage.agents
    check(case["response"], asked.ask(**case["request"]))
    if "then_servers" in case:
        assert asked.ask("GET", "/v1/agent/servers").json() == case["then_servers"]
    for agent, key in ((asked, "then_status"), *((other, "then_status_others") for other in others)):
        stage.wait(partial(sees, agent, case.get(key, {})))


def sees(agent: Agent, statuses: dict[str, str | None]) -> bool:
    """Whether an agent sees members with these statuses; those without one must be absent."""
    seen = agent.statuses() if statuses else {}
    return all(seen.get(name) == status for name, status in statuses.items())

"""A session reports the obstacles to a goal while it waits."""

import pytest

from moot.lab.language.goals import parse_goal
from moot.lab.language.spec import build_spec
from moot.lab.language.syntax import parse_operation
from moot.lab.session.simulated import SimulatedSession


def test_a_wait_reports_each_obstacle_once(monkeypatch: pytest.MonkeyPatch) -> None:
    lines: list[str] = []
    session = SimulatedSession(build_spec(size=3, profile="lan"), 1)
    session.start(30)
    session.do(parse_operation("kill 3"))
    monkeypatch.setattr(session, "_progress", lambda _at, line: lines.append(line))
    session.until(parse_goal("3 left"), 30)
    session.end()
    obstacles = [line for line in lines if "not yet" in line]
    assert "as alive" in obstacles[0]
    assert "as failed" in obstacles[-1]
    assert len(set(obstacles)) == len(obstacles)

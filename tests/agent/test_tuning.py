"""A tuned agent shows its settings, and warns if its leave times out. The agents run inside the test."""

import re
import signal
from collections.abc import Mapping
from io import StringIO

import pytest
import trio
from trio.testing import MockClock

from moot.agent.agent import Agent
from moot.agent.config.loading import load
from moot.agent.logs import Logs

FREE_PORTS = {"ports.serf": 0, "ports.http": 0, "ports.rpc": 0}


async def start_and_terminate(options: Mapping[str, object]) -> tuple[int, str]:
    """Send SIGTERM to an agent as soon as it listens. Returns its exit code and its output."""
    config = load(options={**FREE_PORTS, **options})
    output = StringIO()
    agent = Agent(config, Logs(level="info", as_json=False, stream=output), reread=lambda: config)

    async def terminate() -> None:
        await agent.wait_until_listening()
        signal.raise_signal(signal.SIGTERM)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(terminate)
        code = await agent.run()
    return code, output.getvalue()


async def test_a_leave_that_runs_out_of_time_logs_a_warning(autojump_clock: MockClock) -> None:
    code, output = await start_and_terminate({"leave_on_terminate": True, "moot.timing.leave_propagate_delay": "6s"})
    assert code == 1
    assert re.search(r"WARN.* did not finish within 5 s.* as failed.* user events.*`moot leave`", output)


async def test_an_ordinary_leave_logs_no_warning(autojump_clock: MockClock) -> None:
    code, output = await start_and_terminate({"leave_on_terminate": True})
    assert code == 0
    assert "WARN" not in output.split("Caught signal")[1]


@pytest.mark.parametrize(
    ("options", "rows"),
    [
        ({}, []),
        ({"moot.pool": "serf"}, []),
        ({"moot.profile": "local"}, []),
        ({"moot.timing": {"buddy": False, "probe_timeout": "0.5s"}}, ["probe_timeout=500ms, buddy=false"]),
        pytest.param({"moot.timing.suspicion_mult": 6}, ["suspicion_mult=6"], id="the value of the profile"),
        ({"moot.crash_evidence": "off", "moot.reclaim_after": "9s"}, ["crash_evidence=off, reclaim_after=9s"]),
    ],
)
async def test_the_banner_shows_only_tuned_settings(options: dict[str, object], rows: list[str]) -> None:
    _, output = await start_and_terminate(options)
    assert re.findall("Tuning: (.*)", output) == rows

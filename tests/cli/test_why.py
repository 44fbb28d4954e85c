"""`moot why` on real agents, in situations that the tests really cause."""

import os
import signal
from functools import partial
from pathlib import Path

import pytest

from moot.agent.cluster.client import find
from moot.http.client import ApiClient
from tests.cli.running import launched, moot, pool, until

pytestmark = pytest.mark.live


def sees_failures(side: str) -> bool:
    return "2 failed" in moot("members", "--address", side).stdout


def test_halves_that_forced_each_other_to_leave_are_joined_by_the_command(own_runtime_dir: Path) -> None:
    assert moot("cluster", "up", "4", "--detach").returncode == 0
    moot("chaos", "partition", "1,2")
    agents = find(None).status().agents
    for side, others in ((agents[0].url, ["moot-3", "moot-4"]), (agents[2].url, ["moot-1", "moot-2"])):
        until(partial(sees_failures, side), "two failures")
        assert moot("force-leave", *others, "--address", side).returncode == 0
    done = moot("why")
    assert (done.returncode, done.stderr) == (1, "")
    assert "\nmoot-3.global, moot-4.global: listed as left, but still running\n" in done.stdout
    moot("chaos", "heal")
    assert moot(*done.stdout.partition("Run: moot ")[2].split()).returncode == 0
    until(lambda: moot("why").stdout == "moot-1.global sees 4 members and no problem\n", "a pool that is whole")


def test_wrong_ports_are_named() -> None:
    with launched("--node", "a") as first, launched("--node", "b", "--retry-join", first.started["rpc"]) as second:
        second.wait_for("not joined")
        done = moot("why", "--address", second.url)
        assert done.returncode == 1
        assert f"{first.started['rpc']} is an RPC port; gossip uses 4648 by default" in done.stdout
        done = moot("why", "--address", first.started["gossip"])
        assert (done.returncode, done.stdout) == (2, "")
        assert "is a gossip port; HTTP uses 4646 by default" in done.stderr


def test_a_paused_member_and_a_wrong_key_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    key, other = "cGVlbGVkIG9yYW5nZXMhIQ==", "T9jncgl9mbLus+baTTa7q7nPSUrXwbDi2dhbtqir37s="
    with pool(2, "--profile", "wan", "--encrypt", key) as (first, second):
        with launched("--node", "n3", "--encrypt", other, "--retry-join", first.started["gossip"]) as stranger:
            stranger.wait_for("not joined")
        os.kill(second.process.pid, signal.SIGSTOP)  # the other agent suspects it only later
        try:
            done = moot("why", "--address", first.url)
        finally:
            os.kill(second.process.pid, signal.SIGCONT)
        assert "127.0.0.1: using another key" in done.stdout
        assert "n2.global: alive, but not answering" in done.stdout
        until(lambda: "no problem with n2" in moot("why", "n2", "--address", first.url).stdout, "an answer")
        monkeypatch.setattr(ApiClient, "view", lambda client: client.call("GET", "/missing"))  # as in Nomad
        assert "no problem\n\nNot checked:\n  events" in moot("why", "--address", first.url).stdout

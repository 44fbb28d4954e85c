"""The agent as process 1 of a container."""

import json
import os
import signal
import subprocess
from pathlib import Path

import pytest

from moot.http.client.api import ApiClient
from tests.conftest import require_tool
from tests.support.agents import FREE_PORTS
from tests.support.processes import MOOT, TIMEOUT, Piped, is_running, until

pytestmark = [pytest.mark.slow, pytest.mark.live]


def children_of(pid: int) -> list[int]:
    """The children of a process, including zombies."""
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def test_process_1_reaps_orphans_and_keeps_exit_codes_and_signals() -> None:
    unshare = (require_tool("unshare", "util-linux"), "--map-root-user", "--pid", "--fork", "--kill-child")
    if subprocess.run([*unshare, "true"], check=False).returncode:
        pytest.skip("this user cannot create namespaces")
    options = ("--log-json", "--leave-on-terminate", "--event-handler", "user=(true &); exit 7", *FREE_PORTS)
    with Piped(*unshare, *MOOT, "agent", *options) as container:
        lines = map(json.loads, container.stdout)

        def wait_for(message: str) -> dict[str, object]:
            return next(line for line in lines if line["@message"] == message)

        ApiClient(str(wait_for("agent started")["http"]), timeout=TIMEOUT).event("deploy")
        assert wait_for("event handler failed")["exit_status"] == 7
        (init,) = children_of(container.pid)
        until(lambda: all(map(is_running, children_of(init))), "no zombies")
        os.kill(init, signal.SIGHUP)
        wait_for("configuration reloaded")
        os.kill(init, signal.SIGTERM)
        assert container.finish()[0] == 0

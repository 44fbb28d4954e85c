"""The networks themselves: they are private, and nothing outlives their owner."""

import signal
import sys
from pathlib import Path

import pytest

from tests.support.networks.network import Network
from tests.support.processes import Piped, Process, identify, until

pytestmark = [pytest.mark.slow, pytest.mark.live]

OWNER = """
import time
from tests.support.networks.network import Network

network = Network()
host = network.add_host(1)
programs = [host.start(["sh", "-c", "sleep 600 & echo started; wait"], host.file("log")) for _ in range(2)]
while host.file("log").read_text().count("started") < 2:
    time.sleep(0.01)
programs[0].pause()
print("ready", flush=True)
time.sleep(600)
"""


def descendants(pid: int) -> list[Process]:
    children = map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())
    return [process for child in children for process in (identify(child), *descendants(child))]


@pytest.mark.usefixtures("network")
def test_running_and_paused_programs_end_when_their_owner_is_killed() -> None:
    with Piped(sys.executable, "-c", OWNER) as owner:
        assert owner.stdout.readline() == "ready\n"
        processes = descendants(owner.pid)
        owner.send_signal(signal.SIGKILL)
        assert processes
        until(lambda: not any(process.alive() for process in processes), "all processes have ended")


def test_a_host_has_its_own_files(network: Network) -> None:
    first, second = network.add_host(1), network.add_host(2)
    first.file("hosts").write_text("10.9.1.7 private.test\n")
    assert first.run("getent", "hosts", "private.test").stdout.split() == ["10.9.1.7", "private.test"]
    assert "private.test" not in second.shell("cat /etc/hosts")
    assert "private.test" not in Path("/etc/hosts").read_text()

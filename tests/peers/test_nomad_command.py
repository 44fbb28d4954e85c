"""The real `nomad` command, with NOMAD_ADDR pointing at a moot agent. docs/guides/production.md lists what works."""

from collections.abc import Iterator

import pytest
import trio

import moot
from tests.peers.programs import nomad, nomad_binary
from tests.support.agents import Agent, Pool, wait_until_joined

pytestmark = [pytest.mark.slow, pytest.mark.live]


@pytest.fixture(scope="module", autouse=True)
def require_nomad() -> None:
    nomad_binary()


@pytest.fixture(scope="module")
def dev() -> Iterator[Agent]:
    """An agent that is both a server and a client."""
    with Pool() as pool:
        yield pool.start("n1", 1, "--dev")


def statuses(agent: Agent) -> dict[str, str]:
    done = nomad(agent.url, "server", "members")
    assert done.returncode == 0, done.stdout
    table = done.stdout.partition("\n\n")[0]  # a link to Nomad's web page follows
    rows = [line.split() for line in table.splitlines()[1:]]
    return {name: status for name, _address, _port, status, *_ in rows}


def test_members_join_and_force_leave() -> None:
    with Pool() as pool:
        first, second, third = (pool.start(f"n{number}", number) for number in (1, 2, 3))
        joined = nomad(first.url, "server", "join", second.started["gossip"], third.started["gossip"])
        assert (joined.returncode, joined.stdout) == (0, "Joined 2 servers successfully\n")
        wait_until_joined(first, second, third)
        third.process.kill()
        first.wait_for_status("n3.global", "failed")
        assert statuses(first) == {"n1.global": "alive", "n2.global": "alive", "n3.global": "failed"}
        assert nomad(first.url, "server", "force-leave", "n3.global").returncode == 0
        assert statuses(first)["n3.global"] == "left"
        assert nomad(first.url, "server", "force-leave", "-prune", "n3.global").returncode == 0
        second.wait_for_status("n3.global", None)


async def test_members_lists_the_programs_in_a_pool() -> None:
    with Pool() as pool:
        agent = pool.start("n1", 1)
        async with moot.member("api-1", join=[agent.started["gossip"]], pool="nomad", port=0):
            assert await trio.to_thread.run_sync(statuses, agent) == {"n1.global": "alive", "api-1": "alive"}


@pytest.mark.parametrize(
    "command",
    [
        "server members -verbose",
        "agent-info",
        "agent-info -json",
        "node config -servers",
        "operator metrics",
        "operator api /v1/agent/health",
    ],
)
def test_commands_that_work(dev: Agent, command: str) -> None:
    done = nomad(dev.url, *command.split())
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("operator gossip keyring list", "`moot keys`"),
        ("operator raft list-peers", "moot has no Raft"),
        ("operator autopilot health", "moot has no autopilot"),
        ("job status", "moot runs no jobs"),
        ("node status", "moot does not register client nodes"),
    ],
)
def test_other_commands_say_why_they_do_not_work(dev: Agent, command: str, reason: str) -> None:
    done = nomad(dev.url, *command.split())
    assert done.returncode == 1
    assert reason in " ".join(done.stdout.split())

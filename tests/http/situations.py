"""The pools that the recorded cases in tests/vectors/http assume."""

import signal
from collections.abc import Callable, Sequence

from moot.agent.client_mode import NEVER
from tests.support.agents import KEY, OTHER_KEY, Pool
from tests.support.processes import until


def end_last(pool: Pool, status: str) -> None:
    """Make the last agent leave or fail, and wait until the first one notices."""
    agent = pool.agents.pop()
    if status == "left":
        agent.api.leave()
    else:
        agent.process.kill()
    pool.agents[0].wait_for_status(agent.started["name"], status)


def server(*flags: str, **settings: object) -> Callable[[Pool], object]:
    """The server s1, alone."""
    return lambda pool: pool.start("s1", 2, *flags, config=settings)


def unjoined(name: str, number: int, *flags: str, own: Sequence[str] = ()) -> Callable[[Pool], object]:
    """The server s1 and another agent, not joined."""
    return lambda pool: (pool.start("s1", 12, *own), pool.start(name, number, *flags))


def servers(*flags: str, last: str = "", joined: bool = True) -> Callable[[Pool], None]:
    """The servers s1, s2 and s3, the last of which `failed`, `left`, or was `forced` to leave."""

    def build(pool: Pool) -> None:
        for number in (1, 2, 3):
            pool.start(f"s{number}", number + 1, *flags, config={"server": {"bootstrap_expect": 3}})
        if joined:
            pool.join()
        if last:
            end_last(pool, "left" if last == "left" else "failed")
        if last == "forced":
            pool.agents[0].api.force_leave("s3.global")
            for agent in pool.agents:
                agent.wait_for_status("s3.global", "left")

    return build


def regions(*, failed: bool = False) -> Callable[[Pool], None]:
    """The server s1 in the region global, and e1 in eu."""

    def build(pool: Pool) -> None:
        pool.start("s1", 2)
        pool.start("e1", 4, "--region", "eu")
        pool.join()
        if failed:
            end_last(pool, "failed")

    return build


def client(*known: int, running: Sequence[int] = (), killed: bool = False) -> Callable[[Pool], None]:
    """The client c1 and some servers, which are given by the last number of their addresses."""

    def build(pool: Pool) -> None:
        addresses = ",".join(pool.net.host(number) for number in known)
        agent = pool.start("c1", 8, "--client", *(["--servers", addresses] if known else []))
        started = [pool.start(f"s{number - 1}", number) for number in running or known]
        if started:
            pool.join(*started)
        if known:
            until(lambda: agent.api.self_()["stats"]["client"]["last_heartbeat"] != NEVER, "a heartbeat")
        if killed:
            started[0].signal(signal.SIGKILL)

    return build


SITUATIONS: dict[str, Callable[[Pool], object]] = {
    "server": server(),
    "server with the token s3cret": server(moot={"token": "s3cret"}),
    f"server with the key {KEY}": server("--encrypt", KEY),
    "server with the response header x-custom-one": server(http_api_response_headers={"x-custom-one": "abc"}),
    "dev": lambda pool: pool.start("bacon-mac", 1, "--dev"),
    "3 servers": servers(),
    "3 servers, not joined": servers(joined=False),
    "3 servers, s3 failed": servers(last="failed"),
    "3 servers, s3 left": servers(last="left"),
    "3 servers with a key, s3 forced to leave": servers("--encrypt", KEY, last="forced"),
    "s1 in global, e1 in eu": regions(),
    "s1 in global, e1 in eu failed": regions(failed=True),
    "client": client(),
    "client of s1": client(2),
    "client of s1, which was killed": client(2, killed=True),
    "client of s1 and s2": client(2, 3),
    "client without servers; s1 and s2 are up": client(running=(2, 3)),
    "server; the serf agent plain at 127.0.0.5": unjoined("plain", 5, "--pool", "serf"),
    "server; another with a key at 127.0.0.2": unjoined("s2", 2, "--encrypt", KEY),
    "server with a key; another without at 127.0.0.5": unjoined("s2", 5, own=("--encrypt", KEY)),
    "server with a key; another with another key at 127.0.0.2": unjoined(
        "s2", 2, "--encrypt", OTHER_KEY, own=("--encrypt", KEY)
    ),
}
"""The keys are the names used in the recorded cases. Requests go to the first agent."""

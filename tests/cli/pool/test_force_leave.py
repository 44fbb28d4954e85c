"""`moot force-leave` with more names than one request may have."""

import json
from functools import partial
from subprocess import CompletedProcess
from unittest.mock import patch

import trio

from moot.gossip.serf.members import MemberStatus
from moot.http.messages import HttpError
from tests.cli.commands import moot
from tests.http.fakes import fake_member, three_servers
from tests.http.servers import serving_api

NAMES = [f"spot-{number}.global" for number in range(130)]


async def force_leave(*arguments: str, refused: str = "") -> CompletedProcess[str]:
    """Run the command against an agent that lists NAMES as failed. A request with the name `refused` fails."""
    agent = three_servers()
    agent.fake.table += [fake_member(name, "127.0.0.9", status=MemberStatus.FAILED) for name in NAMES]

    def resolve_name(name: str) -> str:
        if name == refused:
            raise HttpError(503, "too busy")
        return name

    async def mark_as_left(name: str, *, prune: bool) -> None:
        agent.fake.set_status(name, MemberStatus.LEFT)

    with (
        patch.object(agent.pool.requests, "resolve_name", resolve_name),
        patch.object(agent.fake, "force_leave", mark_as_left),
    ):
        async with serving_api(agent) as live:
            command = partial(moot, "force-leave", *arguments, "--address", str(live.address))
            return await trio.to_thread.run_sync(command)


def lines_for(names: list[str]) -> list[str]:
    return [f"{name}: failed -> left, as s1.global sees it" for name in names]


async def test_each_member_is_forced_to_leave_once() -> None:
    done = await force_leave(*NAMES, "spot-0")
    assert (done.returncode, done.stdout.splitlines()) == (0, lines_for(NAMES))


async def test_if_a_later_request_fails_each_member_still_has_a_result() -> None:
    done = await force_leave(*NAMES, refused=NAMES[64])
    assert (done.returncode, done.stdout.splitlines()) == (1, lines_for(NAMES[:64]))
    assert "too busy" in done.stderr
    results = json.loads((await force_leave(*NAMES, "--json", refused=NAMES[64])).stdout)["results"]
    assert [(each["name"], each["done"]) for each in results] == [(name, name in NAMES[:64]) for name in NAMES]
    assert ["too busy" in each["note"] for each in results[64:]] == [True] * 64 + [False] * 2


async def test_if_the_first_request_fails_only_the_error_is_shown() -> None:
    done = await force_leave(*NAMES, refused=NAMES[0])
    assert (done.returncode, done.stdout, done.stderr.count("too busy")) == (1, "", 1)

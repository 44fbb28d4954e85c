"""A program that leaves its pool right after joining it."""

import trio
from trio.testing import MockClock

import moot


async def test_a_member_lets_its_join_spread_before_it_leaves(autojump_clock: MockClock) -> None:
    async def join_and_leave() -> None:
        async with moot.member("brief", join=[str(first.node.address)]):
            joined.set()

    autojump_clock.autojump_threshold = 0.01  # give the sockets time to deliver
    joined = trio.Event()
    async with moot.member("first", bind="127.0.0.1") as first, trio.open_nursery() as nursery:
        nursery.start_soon(join_and_leave)
        await joined.wait()
        await trio.sleep(0.35)
        assert [member.status.value for member in first.members()] == ["alive", "alive"]

"""Which joins wait for each other, for how long, and what their replies list. Time is virtual."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from moot.gossip.admission import PREVIEW
from moot.gossip.config import LAN
from moot.gossip.messages.swim import ErrorReply, PushPull, StreamMessage
from moot.gossip.net.join_batches import BATCH_MAX, GAP_MAX, POOL_MAX, WAIT_MAX, JoinBatches
from moot.gossip.net.streams import MEMORY_MAX, PUSH_PULLS_MAX
from moot.gossip.swim.push_pull import PROBE_DELAY, REGOSSIP_MAX
from tests.support.serf import SerfDriver, push_pull
from tests.support.swim import PEER, address, alive, member
from tests.support.vectors import load
from tests.support.wire import PLAIN, read


class Seed:
    """The member that the others join."""

    def __init__(self, *peers: str, reply_size: int = 0) -> None:
        self.node = SerfDriver(*peers, swim_config=replace(LAN, validate_addresses=True))
        self._batches = JoinBatches(
            self.node.serf.swim,
            lambda _, request: self.node.request(request),
            lambda: self.node.now,
            lambda: reply_size,
        )

    async def answer(self, request: StreamMessage) -> StreamMessage | None:
        return await self._batches.answer(PEER, request)

    async def join_together(self, joins: Sequence[PushPull], apart: float) -> list[StreamMessage | None]:
        """Send all previews, then the joins, `apart` seconds after each other. Returns the replies."""
        replies: dict[int, StreamMessage | None] = {}

        async def join(index: int) -> None:
            await self.answer(PREVIEW)
            await trio.sleep(apart * (index + 1))
            replies[index] = await self.answer(joins[index])

        async with trio.open_nursery() as nursery:
            for index in range(len(joins)):
                nursery.start_soon(join, index)
        return [replies[index] for index in range(len(joins))]

    async def preview_forever(self) -> None:
        while True:
            await self.answer(PREVIEW)
            await self.answer(PREVIEW)
            await trio.sleep(GAP_MAX / 2)


def join_of(name: str) -> PushPull:
    """The join of a new moot agent."""
    return SerfDriver(name=name).serf.swim.push_pulls.local_state(join=True)


def listed(reply: StreamMessage | None) -> set[str]:
    assert isinstance(reply, PushPull)
    return {member.name for member in reply.members}


async def test_simultaneous_joins_end_with_the_last_one_and_get_the_full_table(autojump_clock: MockClock) -> None:
    refused = PushPull(True, [member("old", versions=bytes((1, 1, 1, 1, 1, 1)))], push_pull())
    *replies, error = await Seed().join_together([join_of("a"), join_of("b"), join_of("c"), refused], apart=0.125)
    assert [listed(reply) for reply in replies] == [{"me", "a", "b", "c"}] * 3
    assert [set(reply.state.status_ltimes) for reply in replies] == [{"me"}] * 3  # so each knows that it is new
    assert isinstance(error, ErrorReply)
    assert trio.current_time() == 0.5


async def test_earlier_members_get_a_large_batch_once_their_address_is_valid(autojump_clock: MockClock) -> None:
    seed = Seed()
    real, forged = address(2), address(3)
    seed.node.receive(alive("real", at=real), alive("forged", at=forged))
    names = {f"n{number}" for number in range(REGOSSIP_MAX)}
    await seed.join_together([join_of(name) for name in names], apart=0.001)
    assert seed.node.opened(PushPull) == []
    seed.node.answers("real")
    (stream,) = seed.node.opened(PushPull)
    assert stream.to == real
    assert listed(stream.first) > names


async def test_single_joins_do_not_wait(autojump_clock: MockClock) -> None:
    seed = Seed()
    for name in "abc":
        await seed.answer(PREVIEW)
        assert "me" in listed(await seed.answer(join_of(name)))
    assert trio.current_time() == 0


async def test_a_preview_without_a_join_delays_one_join_briefly(autojump_clock: MockClock) -> None:
    seed = Seed()
    await seed.answer(PREVIEW)
    for name in "abc":
        await seed.answer(PREVIEW)
        await seed.answer(join_of(name))
    assert trio.current_time() == GAP_MAX


SERF_JOIN = read(bytes.fromhex(load("captured_tcp")["scenarios"][0]["streams"][0]["dialer_sent_hex"]), PLAIN, None)


@pytest.mark.parametrize(
    ("peers", "join", "delay"),
    [
        (0, join_of("a"), WAIT_MAX),
        (0, SERF_JOIN, 0),
        (0, PushPull(True, [member("a"), member("b")], push_pull()), 0),
        (POOL_MAX, join_of("a"), 0),
    ],
    ids=["moot", "serf", "another pool", "into a large pool"],
)
async def test_a_stranger_who_sends_previews_delays_a_join_by_two_seconds_at_most(
    peers: int, join: PushPull, delay: float, autojump_clock: MockClock
) -> None:
    assert join.join
    seed = Seed(*(f"n{number}" for number in range(peers)))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(seed.preview_forever)
        await trio.sleep(1)
        assert "me" in listed(await seed.answer(join))
        nursery.cancel_scope.cancel()
    assert trio.current_time() - 1 == delay <= 2


async def test_a_batch_stays_below_the_limit_on_connections(autojump_clock: MockClock) -> None:
    replies = await Seed().join_together([join_of(f"n{number}") for number in range(BATCH_MAX + 5)], apart=0.001)
    assert len(listed(replies[0])) - 1 == BATCH_MAX < PUSH_PULLS_MAX
    assert len(listed(replies[-1])) - 1 == BATCH_MAX + 5


async def test_replies_that_would_exceed_the_memory_limit_are_not_sent_together(autojump_clock: MockClock) -> None:
    seed = Seed(reply_size=MEMORY_MAX // BATCH_MAX)
    first, _ = await seed.join_together([join_of("a"), join_of("b")], apart=0.001)
    assert listed(first) == {"me"}


@pytest.mark.parametrize(("count", "probes"), [(REGOSSIP_MAX, 1), (REGOSSIP_MAX + 1, 0)])
async def test_only_a_large_batch_delays_the_probes(count: int, probes: int, autojump_clock: MockClock) -> None:
    seed = Seed()
    await seed.join_together([join_of(f"n{number}") for number in range(count)], apart=0.001)
    seed.node.run(1.0)
    assert seed.node.serf.counters.probes == probes


async def test_repeated_batches_delay_the_probes_only_once(autojump_clock: MockClock) -> None:
    seed = Seed("peer")
    for _ in range(2):
        await seed.join_together([join_of("stranger")] * (REGOSSIP_MAX + 1), apart=0.001)
        seed.node.run(PROBE_DELAY - 1)
    assert seed.node.serf.counters.probes > 0


async def test_a_join_whose_connection_was_closed_is_not_merged(autojump_clock: MockClock) -> None:
    seed = Seed()
    for _ in range(2):
        await seed.answer(PREVIEW)
    with trio.move_on_after(GAP_MAX / 2):
        await seed.answer(join_of("a"))
    await seed.answer(join_of("b"))
    assert [member.name for member in seed.node.serf.members()] == ["b", "me"]

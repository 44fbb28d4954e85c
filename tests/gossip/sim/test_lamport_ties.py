"""Two intents about one member, from agents whose Lamport clocks are equal or one tick apart.

Neither agent knows of the other's intent, and two observers receive the intents in opposite orders.
"""

from itertools import combinations_with_replacement, product
from typing import Literal, TypeAlias, get_args

import pytest

from moot.gossip.config import LOCAL
from moot.gossip.messages.serf import JoinIntent, LeaveIntent
from moot.gossip.messages.swim import User
from moot.gossip.serf.context import SerfState
from moot.gossip.sim import VirtualPool
from tests.support.simulated import failures, settled

Command: TypeAlias = Literal["join", "leave", "force-leave", "prune"]
Fate: TypeAlias = Literal["keeps running", "crashes", "has failed"]

pytestmark = pytest.mark.slow

MEMBER = "n0"
OPERATORS = ("n1", "n2")
OBSERVERS = ("n3", "n4")
TIME = 10
PAIRS = list(combinations_with_replacement(get_args(Command), 2))


def issue(pool: VirtualPool, command: Command, operator: str, time: int) -> User:
    """Run a command on an agent whose clock shows `time`, and return its intent.

    The member sends its own joins and leaves. If it has failed, they are messages that were delayed.
    """
    if command in ("force-leave", "prune"):
        serf = pool.serf(operator)
        serf.membership.clock.time = time
        serf.force_leave(pool.now, MEMBER, prune=command == "prune")
        (intent,) = serf.get_broadcasts(pool.now, 0, 1400)
        return intent
    if MEMBER in pool.hosts and (serf := pool.serf(MEMBER)).state is SerfState.ALIVE:
        serf.membership.clock.time = time
        if command == "join":
            serf.membership.broadcast_join(pool.now)
        else:
            pool.hosts[MEMBER].when_done(pool.begin_leave(MEMBER), lambda *_: pool.crash(MEMBER))
    return User(JoinIntent(time, MEMBER) if command == "join" else LeaveIntent(time, MEMBER))


def right_statuses(first: Command, second: Command, lead: int, fate: Fate) -> set[str | None]:
    """The statuses on which the pool may agree in the end. None means that the member is not listed.

    `lead` is how many ticks the second command's clock is ahead of the first one's.
    """
    commands = {first, second}
    if fate == "keeps running" and "leave" not in commands:
        return {"alive"}
    if "prune" in commands:
        return {None}
    if commands == {"join"}:
        return {"failed"}
    if commands == {"join", "leave"} and lead <= 0:  # the member's own join may overrule its leave
        return {"left", "failed"}
    return {"left"}


@pytest.mark.parametrize(("pair", "lead", "fate"), list(product(PAIRS, (-1, 0, 1), get_args(Fate))), ids=str)
def test_the_pool_agrees_on_the_right_status(pair: tuple[Command, Command], lead: int, fate: Fate) -> None:
    pool = settled(5, swim=LOCAL)
    if fate == "has failed":
        pool.crash(MEMBER)
        pool.run_until(lambda: pool.all_see({MEMBER: "failed"}), 30.0)
    first, second = pair
    intents = [issue(pool, first, OPERATORS[0], TIME), issue(pool, second, OPERATORS[1], TIME + lead)]
    for observer, order in zip(OBSERVERS, (intents, intents[::-1]), strict=True):
        pool.serf(observer).on_packet(pool.now, pool.addresses[MEMBER], order)
    if fate == "crashes":
        pool.crash(MEMBER)
    pool.run_for(60.0)
    status, *others = [host.status_of(MEMBER) for host in pool.hosts.values()]
    assert set(others) == {status}
    assert status in right_statuses(first, second, lead, fate)
    assert status != "alive" or not failures(pool)

"""A small pool recovers from any sequence of faults, and delivers no event twice."""

from contextlib import suppress

from hypothesis import given, settings
from hypothesis import strategies as st

from moot.gossip.errors import CommandError
from moot.gossip.faults.model import LinkFault
from moot.gossip.serf.events import UserEventReceived
from moot.gossip.sim import SimCluster

SIZE = 5
ACTIONS = ("crash", "leave", "restart", "force-leave", "prune", "partition", "heal", "loss", "event", "wait", "pause")
names = st.sampled_from([f"n{number}" for number in range(SIZE)])


def apply(pool: SimCluster, action: str, name: str, other: str) -> None:
    """Apply an action if it is possible. n0 keeps running, so that the others can always join."""
    running = name in pool.hosts
    match action:
        case "crash" if running and name != "n0":
            pool.crash(name)
        case "leave" if running and name != "n0":
            pool.leave(name)
        case "restart" if name != "n0":
            pool.restart(name, ["n0"])
        case "force-leave" | "prune" if running:
            with suppress(CommandError):  # it may time out during a partition
                pool.force_leave(name, other, prune=action == "prune")
        case "partition":
            pool.faults.partition([name])
        case "heal":
            pool.faults.heal()
        case "loss":
            pool.faults.links.update(loss=LinkFault(loss=0.2, duplicate=0.1, jitter=0.05))
        case "event" if running:
            pool.serf(name).user_events.send(pool.now, "deploy", str(pool.now).encode())
        case "wait":
            pool.run_for(1 + 3 * int(name[1:]) + int(other[1:]))
        case "pause" if running:
            pool.pause(name)
            pool.run_for(2)
            pool.resume(name)


@given(st.integers(0, 1000), st.lists(st.tuples(st.sampled_from(ACTIONS), names, names), max_size=14))
@settings(max_examples=150)
def test_a_pool_recovers_and_delivers_no_event_twice(seed: int, steps: list[tuple[str, str, str]]) -> None:
    pool = SimCluster(SIZE, seed=seed)
    pool.boot_cold()
    pool.run_until(pool.converged, 120)
    delivered: list[object] = []
    for step in steps:
        apply(pool, *step)
        pool.run_for(0.3)
        for _, name, received in pool.events_of(UserEventReceived):
            delivered.append((name, pool.starts[name], received.event))  # a restart clears the event buffer
        pool.history.clear()
    assert len(set(delivered)) == len(delivered)
    pool.faults.heal()
    for name in pool.names:
        if name not in pool.hosts:
            pool.start(name, ["n0"])
        elif len(pool.view(name)) == 1:
            pool.join(name, ["n0"])  # as an agent's retry-join does
    pool.run_until(lambda: pool.all_see(dict.fromkeys(pool.names, "alive")), 300)

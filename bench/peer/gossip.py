"""Benchmarks of how quickly and reliably changes spread through a pool."""

import math
import random
import signal
import time
from collections.abc import Iterator, Sequence
from typing import Any

from bench.peer import machine
from bench.peer.pool import FAILED, SUSPECTED, MeasuredPool, Plan, pool_programs
from bench.peer.table import Row

JOIN_TIMEOUT = 15.0
MIXED_JOIN_TIMEOUT = 70.0
"""A push/pull can take 60 s to repair a join that gossip has missed, also in a pool of Serf alone."""
EVENT_TIMEOUT = 10.0
LEAVE_TIMEOUT = 20.0
DETECTION_TIMEOUT = 60.0
RECOVERY_TIMEOUT = 90.0

rng = random.Random(1)


def join(plan: Plan) -> Iterator[Row]:
    """Measure convergence when all agents join at once.

    A pool of 99 is a worst case, because it is the largest pool before the retransmit limit goes up.
    """
    for profile, sizes in (("lan", [30, 99, 100]), ("local", [100])):
        for size in [plan.size] if plan.size else sizes:
            yield Row(f"all agree, {profile}, {size}, s", _join_times(plan, pool_programs(size), profile))


def _join_times(
    plan: Plan, pools: Sequence[Sequence[str]], profile: str, timeout: float = JOIN_TIMEOUT
) -> list[list[float]]:
    def measure(programs: Sequence[str]) -> float:
        with MeasuredPool(plan.poller, programs, profile) as pool:
            began = time.monotonic()
            pool.request_joins(pool.agents[1:])
            return pool.time_to_agree(began, timeout)

    return [[measure(programs) for programs in pools] for _ in range(plan.repeats)]


def grow(plan: Plan) -> Iterator[Row]:
    """Measure convergence when the agents join in groups of eight, and the CPU time of all of them.

    Serf's gossip often misses a member, so further rows let each of its agents join twice.
    """

    def measure(programs: Sequence[str], passes: int) -> tuple[float, float]:
        with MeasuredPool(plan.poller, programs) as pool:
            cpu_before, began = pool.cpu_seconds(), time.monotonic()
            pool.grow(passes)
            seconds = pool.time_to_agree(began, JOIN_TIMEOUT)
            return seconds, pool.cpu_seconds() - cpu_before if seconds < math.inf else math.inf

    for size in [plan.size] if plan.size else [30, 100]:
        moot, serf = pool_programs(size)
        runs = [(measure(moot, 1), measure(serf, 1), measure(serf, 2)) for _ in range(plan.repeats)]
        for column, remark in (1, ""), (2, "Serf joins twice, "):
            for index, title in enumerate(("all agree", "CPU")):
                yield Row(f"{title}, {remark}lan, {size}, s", [(run[0][index], run[column][index]) for run in runs])


def event(plan: Plan) -> Iterator[Row]:
    """Measure the latency of user events and queries sent from random agents."""
    size = plan.size or 100
    with plan.pools(size) as pools:
        times = [[_query_time(pool) for pool in pools] for _ in range(2 * plan.repeats)]
        yield Row(f"all acknowledge a query, {size}, s", times)
        yield Row(f"reaches all, {size}, s", _event_times(plan, pools))


def _send_event(pool: MeasuredPool) -> str:
    payload = rng.randbytes(16).hex()
    rng.choice(pool.agents).rpc.call("event", {"Name": "bench", "Payload": payload, "Coalesce": False})
    return payload


def _event_times(plan: Plan, pools: Sequence[MeasuredPool]) -> list[list[float]]:
    def measure(pool: MeasuredPool) -> float:
        plan.poller.sleep(0.2 * rng.random())  # start at a random point of the gossip interval
        began = time.monotonic()
        return max(pool.delays(_send_event(pool), began, EVENT_TIMEOUT))

    for pool in pools:
        pool.follow_events()
    return [[measure(pool) for pool in pools] for _ in range(6 * plan.repeats)]


def _query_time(pool: MeasuredPool) -> float:
    payload = rng.randbytes(4).hex()

    def on_record(at: float, record: dict[bytes, Any]) -> None:
        if record[b"Type"] == b"ack":
            pool.arrivals[payload].setdefault(record[b"From"].decode(), at)

    began = time.monotonic()
    rng.choice(pool.agents).rpc.call("query", {"Name": "bench", "Payload": payload, "RequestAck": True}, on_record)
    return max(pool.delays(payload, began, EVENT_TIMEOUT))


def undelivered(plan: Plan) -> Iterator[Row]:
    """Count the user event deliveries that are still missing ten seconds after the last event was sent."""
    size, events = plan.size or 60, 80

    def measure(pools: Sequence[MeasuredPool]) -> list[int]:
        sent = []
        for _ in range(events):
            sent.append([_send_event(pool) for pool in pools])
            plan.poller.sleep(0.12)
        plan.poller.sleep(EVENT_TIMEOUT)
        return [
            sum(size - len(pool.arrivals[payload]) for payload in payloads)
            for pool, payloads in zip(pools, zip(*sent, strict=True), strict=True)
        ]

    with plan.pools(size, "local") as pools:
        for pool in pools:
            pool.follow_events()
        missing = [measure(pools) for _ in range(plan.repeats)]
    yield Row(f"events out of {events * size:,}, local, {size}", missing)


def kill(plan: Plan) -> Iterator[Row]:
    """Measure how long it takes to detect a killed agent whose host reports its ports as closed."""
    for size in [plan.size] if plan.size else [30, 100]:
        with plan.pools(size + plan.repeats) as pools:
            first, last = _detection_times(plan, pools)
        yield Row(f"first detection, {size}, s", first)
        yield Row(f"all know, {size}, s", last)


def vanish(plan: Plan) -> Iterator[Row]:
    """Measure how long it takes to detect an agent whose host silently drops all packets."""
    size = plan.size or 100
    with plan.pools(size + plan.repeats) as pools:
        first, last = _detection_times(plan, pools, silent=True)
    yield Row(f"first detection, {size}, s", first)
    yield Row(f"first to last detection, {size}, s", list(map(time_between, first, last, strict=False)))


def time_between(starts: Sequence[float], ends: Sequence[float]) -> list[float]:
    """The elapsed seconds for each pair of start and end times, or infinity if the wait timed out."""
    return [end - start if end < math.inf else end for start, end in zip(starts, ends, strict=True)]


def _detection_times(
    plan: Plan, pools: Sequence[MeasuredPool], silent: bool = False
) -> tuple[list[list[float]], list[list[float]]]:
    """Repeatedly kill an agent in each pool. Returns the earliest and latest detection time for each kill."""
    first, last = [], []
    for pool in pools:
        pool.follow_logs()
    for _ in range(plan.repeats):
        plan.poller.sleep(1.5 * rng.random())  # start at a random point of the probe interval
        index = rng.randrange(1, len(pools[0].agents))
        victims = [pool.agents.pop(index) for pool in pools]
        began = time.monotonic()
        for victim in victims:
            if silent:
                machine.vanish(victim.process)
            else:
                victim.process.kill(signal.SIGKILL)
        delays = [pool.delays(f"{victims[0].name} failed", began, DETECTION_TIMEOUT) for pool in pools]
        first.append([min(times) for times in delays])
        last.append([max(times) for times in delays])
    return first, last


def leave(plan: Plan) -> Iterator[Row]:
    """Measure how long a graceful leave takes to reach all agents."""
    for profile, size in (("lan", plan.size or 100), ("local", plan.size or 60)):
        with plan.pools(size + plan.repeats, profile) as pools:
            for pool in pools:
                pool.follow_logs()
            times = [[_leave_time(pool) for pool in pools] for _ in range(plan.repeats)]
        yield Row(f"all know, {profile}, {size}, s", times)


def _leave_time(pool: MeasuredPool) -> float:
    agent = pool.agents.pop(rng.randrange(1, len(pool.agents)))
    call = agent.rpc.call("leave")
    delays = pool.delays(f"{agent.name} left", call.sent, LEAVE_TIMEOUT)
    pool.poller.until(lambda: not agent.process.alive(), LEAVE_TIMEOUT)
    return max(delays)


def mixed(plan: Plan) -> Iterator[Row]:
    """Compare a mixed pool of moot and serf agents with a pool of only serf agents."""
    size = plan.size or 30
    times = _join_times(plan, pool_programs(size, mixed=True), "lan", MIXED_JOIN_TIMEOUT)
    yield Row(f"all agree after joining, {size}, s", times)
    with plan.pools(size + plan.repeats, mixed=True) as pools:
        yield Row(f"an event reaches all, {size}, s", _event_times(plan, pools))
        _, last = _detection_times(plan, pools)
        yield Row(f"all know of a kill, {size}, s", last)


def pause(plan: Plan) -> Iterator[Row]:
    """Run the Lifeguard paper's experiment: repeatedly pause a third of the agents with SIGSTOP."""
    titles = ("healthy agents failed, {}", "healthy agents suspected, {}", "all agree again, {}, s")

    def measure(programs: Sequence[str], profile: str, paused: float, running: float) -> tuple[int, int, float]:
        with MeasuredPool(plan.poller, programs, profile) as pool:
            pool.join()
            return _pause_repeatedly(pool, paused, running)

    for profile, sizes, paused, running in (("lan", [30, 100], 16.0, 0.064), ("local", [100], 8.0, 1.0)):
        for size in [plan.size] if plan.size else sizes:
            runs = [
                [measure(programs, profile, paused, running) for programs in pool_programs(size)]
                for _ in range(plan.repeats)
            ]
            for index, title in enumerate(titles):
                yield Row(title.format(f"{profile}, {size}"), [(moot[index], serf[index]) for moot, serf in runs])


def _pause_repeatedly(pool: MeasuredPool, paused: float, running: float) -> tuple[int, int, float]:
    """Return the number of false failures and of false suspicions, and the seconds until the pool has recovered."""
    third = len(pool.agents) // 3
    healthy, victims = pool.agents[:-third], pool.agents[-third:]
    pool.poller.sleep(2.0)
    failures, suspicions = pool.count_logged(FAILED, healthy), pool.count_logged(SUSPECTED, healthy)
    for _ in range(round(32 / paused)):
        for number, seconds in ((signal.SIGSTOP, paused), (signal.SIGCONT, running)):
            for victim in victims:
                victim.process.kill(number)
            pool.poller.sleep(seconds)
    recovery = pool.time_to_agree(time.monotonic(), RECOVERY_TIMEOUT)
    return pool.count_logged(FAILED, healthy) - failures, pool.count_logged(SUSPECTED, healthy) - suspicions, recovery


BENCHMARKS = (join, grow, event, undelivered, kill, vanish, leave, mixed, pause)

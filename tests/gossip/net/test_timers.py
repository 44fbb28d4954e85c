"""Timers, with trio's virtual clock."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from moot.gossip.faults.model import TRUE_CLOCK, Clock, Faults
from moot.gossip.net import timers as timers_module
from moot.gossip.net.timers import Timers
from moot.gossip.swim.effects import Timer
from moot.lab.network.faulty import FaultInjector, FaultyMachine


class Log:
    """Running timers, and what they called at which time."""

    def __init__(self, *times: float) -> None:
        self.calls: list[tuple[float, object]] = []
        self.cancelled: set[int] = set()
        self.timers = Timers(self.fire, lambda kind, token: token not in self.cancelled)
        self.add(*times)

    def note(self, call: object) -> None:
        self.calls.append((round(trio.current_time(), 6), call))

    def fire(self, kind: Timer, token: int) -> None:
        self.note(token)

    def add(self, *times: float) -> None:
        """Set timers at these times from now. Their tokens are 0, 1 and so on."""
        for token, after in enumerate(times):
            self.timers.add(self.timers.now() + after, Timer.PROBE, token)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.timers.run, lambda: self.note("catch up"), self.note)
            await trio.testing.wait_all_tasks_blocked()
            yield
            nursery.cancel_scope.cancel()


async def test_timers_fire_in_order_and_simultaneous_ones_as_they_were_set(autojump_clock: MockClock) -> None:
    log = Log(0.5, 0.1, 0.5, 0.3)
    async with log.running():
        await trio.sleep(0.2)
        log.timers.add(trio.current_time() + 0.05, Timer.GOSSIP, 9)  # earlier than all others
        await trio.sleep(1)
    assert log.calls == [(0.1, 1), (0.25, 9), (0.3, 3), (0.5, 0), (0.5, 2)]


async def test_timers_that_set_each_other_let_other_tasks_run(nursery: trio.Nursery, mock_clock: MockClock) -> None:
    fire = Mock(side_effect=lambda kind, token: timers.add(timers.now(), kind, token + 1))
    timers: Timers = Timers(fire, lambda kind, token: True)
    timers.add(timers.now(), Timer.PROBE, 0)
    nursery.start_soon(timers.run, Mock(), Mock())
    for _ in range(20):
        await trio.lowlevel.checkpoint()
    assert [call.args[1] for call in fire.call_args_list][:2] == [0, 1]


async def test_waiting_packets_are_read_first_after_a_pause_of_the_process(autojump_clock: MockClock) -> None:
    log = Log(1)
    async with log.running():
        autojump_clock.jump(60)
        await trio.testing.wait_all_tasks_blocked()
    assert log.calls == [(60, "catch up"), (60, 0)]


async def test_a_sleep_of_the_machine_is_reported_before_any_timer_fires(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    time_suspended = 0.0
    monkeypatch.setattr(timers_module, "time_suspended", lambda: time_suspended)
    log = Log(1, 2, 3)
    async with log.running():
        await trio.sleep(1.5)
        time_suspended = 3600.0
        await trio.sleep(5)
    assert log.calls == [(1, 0), (2, 3600.0), (2, 1), (3, 2)]


async def test_stale_timers_wake_no_task(autojump_clock: MockClock) -> None:
    log = Log()
    log.cancelled = {0, 1}
    log.add(1, 2, 3)
    async with log.running():
        assert log.timers._sleep is not None
        assert log.timers._sleep.deadline == 3
        await trio.sleep(5)
    assert log.calls == [(3, 2)]


async def test_timers_fire_after_a_batch_of_packets_without_waking_the_task(autojump_clock: MockClock) -> None:
    log = Log()
    async with log.running():
        with log.timers:
            log.add(0)
            assert log.calls == []
        assert log.calls == [(0, 0)]


async def test_timers_follow_an_injected_clock_error(autojump_clock: MockClock) -> None:
    injector = FaultInjector("me")
    log = Log()
    log.timers = FaultyMachine(injector).create_timers(log.fire, lambda kind, token: True)
    log.add(10, 20, 30, 40)

    def set_clock(clock: Clock) -> None:
        injector.update(Faults(clocks={"me": clock}), {})

    async with log.running():
        await trio.sleep(1)
        set_clock(Clock(offset=10.0))
        await trio.sleep(1)
        set_clock(Clock(offset=10.0, drift=1.0))  # shows 12 now, and 20 in four seconds
        await trio.sleep(5)
        set_clock(TRUE_CLOCK)  # shows 22, and runs at the right speed
        await trio.sleep(20)
    assert log.calls == [(1, "catch up"), (1, 0), (6, 1), (15, 2), (25, 3)]

"""However many clients are ready, other tasks run after each time slice. The duration of each step is faked."""

import socket
from collections import Counter
from contextlib import ExitStack

import pytest
import trio

from moot.gossip.address import Address
from moot.gossip.net import time_slices
from moot.gossip.net.listeners import serve_clients
from moot.gossip.net.time_slices import TIME_SLICE, WAKE_MAX, run_in_time_slices
from tests.support.counting import another_task
from tests.support.pool import PATIENCE, until


class Cpu:
    used = 0.0

    def perf_counter(self) -> float:
        return self.used


@pytest.fixture
def cpu(monkeypatch: pytest.MonkeyPatch) -> Cpu:
    fake = Cpu()
    monkeypatch.setattr(time_slices, "time", fake)
    return fake


# trio runs the tasks of an iteration in any order, so parts of three slices can lie between two turns of a task.
@pytest.mark.parametrize(("cost", "steps_max"), [(TIME_SLICE / 2, 7), (86_400.0, 1)])
async def test_clients_of_several_servers_that_wake_together_let_other_tasks_run(
    cpu: Cpu, cost: float, steps_max: int, nursery: trio.Nursery
) -> None:
    clients: list[Address] = []
    wake = trio.Event()
    steps_by_turn = Counter[int]()

    async def serve(stream: trio.SocketStream, client: Address) -> None:
        clients.append(client)
        await wake.wait()
        cpu.used += cost
        steps_by_turn[len(turns)] += 1

    with ExitStack() as stack:
        for _ in range(2):
            listener = socket.create_server(("127.0.0.1", 0))
            for _ in range(20):
                stack.enter_context(socket.create_connection(listener.getsockname()))
            nursery.start_soon(serve_clients, [listener], serve, lambda client, error: pytest.fail(repr(error)))
        await until(lambda: len(clients) == 40)
        async with another_task() as turns:
            wake.set()
            await until(lambda: steps_by_turn.total() == 40)
    assert max(steps_by_turn.values()) <= steps_max


async def test_busy_clients_do_not_starve_each_other(cpu: Cpu) -> None:
    steps = [0] * (2 * WAKE_MAX)

    async def work(number: int) -> None:
        while min(steps) < 3:
            cpu.used += TIME_SLICE
            steps[number] += 1
            await trio.lowlevel.checkpoint()

    with trio.fail_after(PATIENCE):
        async with trio.open_nursery() as nursery:
            for number in range(len(steps)):
                nursery.start_soon(run_in_time_slices, work, number)


async def test_a_client_that_is_cancelled_while_it_waits_for_a_slice_loses_no_result(cpu: Cpu) -> None:
    send, receive = trio.open_memory_channel[str](0)
    received = []

    async def work() -> None:
        cpu.used += 10 * TIME_SLICE
        received.append(await receive.receive())
        await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_in_time_slices, work)
        await send.send("result")
        nursery.cancel_scope.cancel()
    assert received == ["result"]

"""The history records the failures of the lab itself: stalls, and packets that the switch loses or holds up."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from moot.lab.history.records import Overload
from moot.lab.network.switch.overloads import Overloads
from moot.lab.network.switch.wire import WIRE_BUFFER
from moot.lab.supervisor.stalls import Clocks, StallWatch, least_stall
from moot.lab.supervisor.starvation import Reading, Thread, ThreadTimes, starvation, thread_folders
from tests.support.agents import do, run_cluster
from tests.support.namespaces import HostSockets
from tests.support.processes import until

STALL = 0.5
DATAGRAM = bytes(1400)


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        (Clocks(0.25, 0.25, cpu=0), []),
        (Clocks(3, 3, cpu=0), [Overload(3, 3, "machine")]),
        (Clocks(3, 3, cpu=2.9), []),
        (Clocks(0.125, 60.125, cpu=0), [Overload(0.125, 0.125, "machine", clock_jump=60)]),
    ],
    ids=["on time", "stopped", "busy", "suspended"],
)
def test_a_late_supervisor_reports_a_stall_unless_it_was_busy(later: Clocks, expected: list[Overload]) -> None:
    reported: list[Overload] = []
    watch = StallWatch(reported.append, iter([Clocks(0, 0, 0), later, later]).__next__)
    watch.check()
    watch.check()
    assert reported == expected


def test_a_switch_that_stood_still_with_the_machine_is_not_reported_again() -> None:
    reported: list[Overload] = []
    watch = StallWatch(reported.append, iter([Clocks(0, 0, 0), *[Clocks(3, 3, 0)] * 3]).__next__)
    others = [Overload(3, 1, "switch", dropped=7), Overload(5, 4, "switch")]
    for overload in (Overload(3.1, 3, "switch"), *others):
        watch.add(overload)
    assert reported == [Overload(3, 3, "machine"), *others]


@pytest.mark.parametrize(("harmful", "is_reported"), [(1.0, False), (0.1, True)])
def test_a_brief_stall_counts_only_for_fast_members(harmful: float, is_reported: bool) -> None:
    reported: list[Overload] = []
    watch = StallWatch(reported.append, iter([Clocks(0, 0, 0), Clocks(0.19, 0.19, 0)]).__next__)
    watch.least = least_stall(harmful)
    watch.check()
    assert bool(reported) is is_reported


@pytest.mark.parametrize(
    ("waited", "peer_ran", "steady", "seconds"),
    [(0.9, 0.1, {1, 2}, 1.0), (3.0, 0.1, {1, 2}, 3.0), (0.7, 0.1, {1, 2}, 0), (0.9, 0.1, {2}, 0), (0.9, 0.9, {1}, 0)],
    ids=["starved", "one long wait", "only slow", "starting", "crowded by its own cluster"],
)
def test_a_member_is_starved_if_others_hold_its_core(
    waited: float, peer_ran: float, steady: set[int], seconds: float
) -> None:
    times = {Thread(1, "a"): ThreadTimes(0.1, waited), Thread(2, "b"): ThreadTimes(peer_ran, 0)}
    before = Reading(9, dict.fromkeys(times, ThreadTimes(0, 0)), steady)
    expected = Overload(10, seconds, "member") if seconds else None
    assert starvation(before, Reading(10, times, {1, 2}), cores=1) == expected


@pytest.mark.skipif(not os.path.exists("/proc/thread-self/children"), reason="the kernel does not list children")
def test_the_threads_of_a_member_include_those_of_its_children() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        assert f"/proc/{child.pid}/task/{child.pid}" in thread_folders(os.getpid())


def test_overlapping_delays_of_the_switch_are_one_stall() -> None:
    overloads = Overloads(0.0)
    for due, now in [(0, 0.125), (2, 4), (1, 4.5), (6, 7)]:
        overloads.note_delay(due, now)
    assert overloads.take(7) == [Overload(4.5, 3.5, "switch"), Overload(7, 1, "switch")]
    overloads.note_delay(6.5, 7.125)
    assert overloads.take(8) == []


@contextmanager
def stopped(pid: int) -> Iterator[None]:
    """Keep a process from running during the block, and for STALL seconds after it."""
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
        time.sleep(STALL)
    finally:
        os.kill(pid, signal.SIGCONT)


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
def test_the_history_has_a_stall_as_soon_as_it_is_over() -> None:
    with run_cluster(size=1) as cluster:
        status = cluster.status()
        with stopped(status.pid):
            pass
        stalls = [stall for stall in cluster.history().of(Overload) if stall.at > status.age]
        assert any(stall.part == "machine" and stall.seconds > STALL / 2 for stall in stalls)


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("user_namespaces", "own_state_folder")
def test_the_switch_reports_only_the_drops_that_are_its_own_fault() -> None:
    with run_cluster(size=2, network="namespaces") as cluster, HostSockets(cluster, "moot-1") as one:
        sender = one.udp()
        status = cluster.status()
        old_address = (status.agents[1].host, 9)
        for operation in ("cut 1>2", "heal", "delay 1s", "move 2"):
            do(cluster, operation)
            sender.sendto(DATAGRAM, old_address)
        moved_at = cluster.status().age
        until(lambda: cluster.status().age > moved_at + 1, "the delayed packet")
        assert not any(overload.dropped for overload in cluster.history().of(Overload))

        children = Path(f"/proc/{status.pid}/task/{status.pid}/children").read_text().split()
        (switch,) = [int(pid) for pid in children if Path(f"/proc/{pid}/comm").read_text() == "moot-switch\n"]
        with stopped(switch):
            for _ in range(3 * WIRE_BUFFER // len(DATAGRAM)):  # the kernel doubles the size of a buffer
                sender.sendto(DATAGRAM, old_address)
        overloads = [overload for overload in cluster.history().of(Overload) if overload.at > moved_at]
        assert any(overload.dropped for overload in overloads)
        assert any(overload.seconds > STALL / 2 for overload in overloads if not overload.dropped)

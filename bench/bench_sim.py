"""Measure the speed of the simulator, and print a table in Markdown.

Each run has a fresh process, which measures two pools: an idle pool, and a new pool that runs for 60 virtual
seconds while one member crashes and another sends a user event.
"""

import multiprocessing
import os
import resource
import time
from concurrent.futures import ProcessPoolExecutor
from typing import Final

import click

from bench.peer.table import summary
from bench.sections import Table, repeats_option, write_option
from moot.gossip.serf.events import UserEventReceived
from moot.gossip.sim import VirtualPool

IDLE: Final = 100_000
"""The length of the idle run in member-seconds (pool size times virtual seconds)."""
LARGE_PAGES: Final = {"PYTHONMALLOC": "malloc", "GLIBC_TUNABLES": "glibc.malloc.hugetlb=1"}
"""Use huge pages, because thousands of members overflow the TLB with 4 KiB pages."""
HEADER: Final = (
    "| members | idle: µs per member per virtual second | 60 s with crash and event: CPU, s | simulation steps "
    "| peak, MiB |\n| ---: | ---: | ---: | ---: | ---: |"
)


def idle(size: int) -> dict[str, float]:
    """Measure a settled pool, whose members only probe each other."""
    cluster = VirtualPool(size, seed=1)
    cluster.boot_converged()
    cluster.run_for(15)
    seconds, began = max(1.0, IDLE / size), time.process_time()
    cluster.run_for(seconds)
    return {"idle_us_per_member_and_virtual_s": round((time.process_time() - began) / seconds / size * 1e6, 1)}


def busy(size: int) -> dict[str, float]:
    """Measure the first 60 virtual seconds of a pool, with a user event and a crash after 10 s."""
    began = time.process_time()
    cluster = VirtualPool(size, seed=1)
    cluster.boot_converged()
    cluster.run_for(10)
    first, last = cluster.names[0], cluster.names[-1]
    cluster.serf(first).user_events.send(cluster.now, "deploy", b"42")
    cluster.crash(last, host_down=True)
    cluster.run_for(50)
    spent = time.process_time() - began
    assert cluster.all_see({last: "failed"}), "a member missed the crash"
    received = sum(event.event.name == "deploy" for _, _, event in cluster.events_of(UserEventReceived))
    assert received == size - 1, f"{received} of {size - 1} received the event"
    return {
        "busy_cpu_s": round(spent, 1),
        "busy_events": cluster.queue.event_count,
        "peak_mib": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1024,
    }


def measure(size: int) -> list[float]:
    return [*idle(size).values(), *busy(size).values()]


@click.command(help=__doc__)
@click.option(
    "--size",
    "sizes",
    type=click.IntRange(3),
    multiple=True,
    default=(100, 1000, 10_000),
    show_default=True,
    help="The size of a pool. Repeatable.",
)
@repeats_option
@write_option
def main(sizes: tuple[int, ...], repeats: int, write: bool) -> None:
    os.environ.update(LARGE_PAGES)
    table = Table("simulator", HEADER)
    for size in sizes:
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as process:
            runs = list(process.map(measure, [size] * repeats))
        table.add(f"{size:,}", *map(summary, zip(*runs, strict=True)))
    if write:
        table.save()


if __name__ == "__main__":
    main()

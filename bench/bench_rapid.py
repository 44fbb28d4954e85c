"""Repeat the experiments of the Rapid paper in the simulator, and print a table in Markdown.

The paper is Suresh et al., "Stable and Consistent Membership at Scale with Rapid" (USENIX ATC 2018). As there, the
members run only memberlist's protocol with the lan profile, and their views are sampled once a second.

In `join`, all members really join the first one at once. In the others, 1 % of the members get a fault for 120 s: in
`crash` they are killed, in `flip-flop` they receive nothing for 20 s out of every 40, and in `loss` they lose 80 % of
their outgoing packets. The paper has 2,000 members for `join`, and 1,000 for the others.

The paper ran real processes on 100 virtual machines. The simulator has no limit on CPU time or bandwidth, which
favours moot, above all in `join`. moot's peaks of traffic are push/pulls, which it does not compress. A pool that
starts from a list also has its first push/pulls within a minute, although it later has one every three minutes.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from math import inf
from statistics import mean
from typing import Final, NamedTuple

import click

from bench.peer.table import number, parse_number, summary
from bench.sections import Table, repeats_option
from moot.gossip.faults.model import LinkFault
from moot.gossip.sim import VirtualPool
from moot.gossip.sim.network import Traffic
from moot.gossip.swim.events import MemberGone, MemberJoined

SETTLE: Final = 10.0
"""Seconds before the joins or the faults begin."""
SECONDS: Final = 120
"""How long each experiment may take, in virtual seconds."""
FLIP_SECONDS: Final = 20
FAULTY_SHARE: Final = 0.01
PAPER_SIZES_SEEN: Final = {1000: "901", 1500: "1,383", 2000: "1,858"}
"""How many different sizes memberlist reported while a pool of each size formed."""


class Figure(NamedTuple):
    title: str
    moot: str
    paper: str = ""


def sizes_seen(cluster: VirtualPool, observers: Sequence[str]) -> set[int]:
    return {cluster.hosts[name].swim.members.live_count for name in observers}


def join(size: int, seed: int) -> Iterator[Figure]:
    """All members join the first one at the same moment."""
    cluster = VirtualPool(size, seed=seed, serf=None)
    first, *others = cluster.names
    cluster.start(first)
    cluster.run_for(SETTLE)
    for name in others:
        cluster.start(name, [first])
    sizes: set[int] = set()
    took = inf
    for second in range(1, SECONDS + 1):
        cluster.run_for(1.0)
        cluster.history.clear()  # it would have millions of events
        sizes |= sizes_seen(cluster, cluster.names)
        if sizes_seen(cluster, cluster.names) == {size}:
            took = second
            break
    yield Figure("all list all, s", f"{took}" if took < inf else "timeout", "95 with 2,000")
    yield Figure("different sizes seen", f"{len(sizes):,}", PAPER_SIZES_SEEN.get(size, "1,858 with 2,000"))


def settled_pool(size: int, seed: int) -> tuple[VirtualPool, list[str], list[str]]:
    """A pool that has formed, the members that will get a fault, and the healthy ones."""
    cluster = VirtualPool(size, seed=seed, serf=None)
    cluster.boot_converged()
    cluster.run_for(SETTLE)
    faulty = cluster.random("faulty").sample(cluster.names, max(1, round(FAULTY_SHARE * size)))
    return cluster, faulty, [name for name in cluster.names if name not in faulty]


def listed_share(cluster: VirtualPool, faulty: Sequence[str], healthy: Sequence[str]) -> float:
    """The share of the healthy members' views of faulty members that show them as live."""
    return mean(cluster.hosts[name].status_of(other) in ("alive", "suspect") for name in healthy for other in faulty)


def crash(size: int, seed: int) -> Iterator[Figure]:
    """The faulty members' processes are killed together."""
    cluster, faulty, healthy = settled_pool(size, seed)
    for name in faulty:
        cluster.crash(name)
    sizes: set[int] = set()
    rates = []
    for _ in range(SECONDS):
        sent = cluster.network.traffic = {name: Traffic() for name in healthy}
        cluster.run_for(1.0)
        rates += [traffic.bytes / 1000 for traffic in sent.values()]
        sizes |= sizes_seen(cluster, healthy)
    removals = [at for at, _, event in cluster.events_of(MemberGone) if event.member.name in faulty]
    took = inf if listed_share(cluster, faulty, healthy) else max(removals) - SETTLE
    rates.sort()
    yield Figure("all have removed them, s", number(took), "about 10 s less than Rapid")
    yield Figure("different sizes seen", str(len(sizes)), "Rapid removes all in one step")
    yield Figure("kB/s sent by a member, mean", number(mean(rates)), "0.64")
    yield Figure("kB/s sent by a member, 99th percentile", number(rates[int(0.99 * len(rates))]), "6.40")
    yield Figure("kB/s sent by a member, maximum", number(rates[-1]), "8.04")


def flip_flop(size: int, seed: int) -> Iterator[Figure]:
    """The faulty members receive nothing for 20 s, then everything for 20 s, and so on."""

    def faults(faulty: frozenset[str], second: int) -> dict[str, LinkFault]:
        return {} if second // FLIP_SECONDS % 2 else {"deaf": LinkFault(to=faulty, loss=1.0)}

    return _with_faults(size, seed, faults, "never removes all, and oscillates")


def loss(size: int, seed: int) -> Iterator[Figure]:
    """The faulty members lose 80 % of their outgoing packets."""

    def faults(faulty: frozenset[str], second: int) -> dict[str, LinkFault]:
        return {"loss": LinkFault(source=faulty, loss=0.8)}

    return _with_faults(size, seed, faults, "does not remove them for good")


def _with_faults(
    size: int, seed: int, faults_at: Callable[[frozenset[str], int], dict[str, LinkFault]], paper: str
) -> Iterator[Figure]:
    cluster, faulty, healthy = settled_pool(size, seed)
    shares = []
    for second in range(SECONDS):
        cluster.faults.links = faults_at(frozenset(faulty), second)
        cluster.run_for(1.0)
        shares.append(listed_share(cluster, faulty, healthy))

    def seen_by_healthy(kind: type[MemberGone | MemberJoined]) -> list[str]:
        return [event.member.name for _, name, event in cluster.events_of(kind) if name not in faulty]

    returns = sum(name in faulty for name in seen_by_healthy(MemberJoined))
    yield Figure(f"seconds out of {SECONDS} in which all have removed them", str(shares.count(0)), paper)
    yield Figure("views that list them, mean, %", number(100 * mean(shares)))
    yield Figure("times that each returns to a view", number(returns / len(faulty) / len(healthy)))
    yield Figure("healthy members removed by healthy ones", str(len(set(seen_by_healthy(MemberGone)) - set(faulty))))


EXPERIMENTS: Final = {
    "join": (join, 2000),
    "crash": (crash, 1000),
    "flip-flop": (flip_flop, 1000),
    "loss": (loss, 1000),
}
"""Each experiment, and the size of its pool in the paper."""


@click.command(help=__doc__)
@click.option("--only", multiple=True, type=click.Choice(list(EXPERIMENTS)), help="Run this experiment. Repeatable.")
@click.option("--size", type=click.IntRange(3), help="The size of all pools.  [default: as in the paper]")
@repeats_option
def main(only: tuple[str, ...], size: int | None, repeats: int) -> None:
    header = "| | moot, simulated | memberlist in the paper |\n| --- | ---: | --- |"
    table = Table("rapid", header)
    for name in only or EXPERIMENTS:
        experiment, paper_size = EXPERIMENTS[name]
        began = time.process_time()
        runs = [list(experiment(size or paper_size, seed)) for seed in range(1, repeats + 1)]
        for figures in zip(*runs, strict=True):
            moot = summary([parse_number(figure.moot) for figure in figures])
            table.add(f"{name}, {size or paper_size:,}: {figures[0].title}", moot, figures[0].paper)
        click.echo(f"{name} took {time.process_time() - began:.0f} s of CPU time", err=True)


if __name__ == "__main__":
    main()

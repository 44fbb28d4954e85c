"""Generates the scenarios of a search: a few overlapping faults and membership operations on a small cluster.

The program's standing promises judge a case. It adds expectations only for members that have left or were pruned, and
for the leader. These fail if something is still wrong after `PATIENCE` intervals of repair.
"""

from collections.abc import Collection, Iterator, Sequence
from random import Random
from typing import Final

from msgspec import Struct

from moot.lab.cluster.client import Cluster
from moot.lab.cluster.directory import Purpose
from moot.lab.model import operations as op
from moot.lab.model.backend import ProcessState
from moot.lab.model.errors import Unsupported
from moot.lab.model.operations import Operation
from moot.lab.model.outlook import Outlook
from moot.lab.model.scenario import Expect, Scenario, Step
from moot.lab.model.selectors import ALL, LEADER
from moot.lab.model.spec import SERF_PROGRAMS, ClusterSpec, build_spec, program_name
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.runs.nemesis import KINDS, Cast, Nemesis, kind_of
from moot.lab.search.variations import renumber

SEARCHED_KINDS: Final = (
    *("kill", "pause", "restart", "leave", "partition", "cut", "drop"),
    *("join", "force-leave", "prune", "move", "fresh", "clone"),
)
"""The kinds of operations that change what members know about each other."""
REPLACING_KINDS: Final = ("move", "fresh", "clone", "prune")
"""After these, a consensus protocol may no longer have the voters that it began with."""
SIZE_MIN: Final = 3
REPAIR_SHARE: Final = 0.35
"""The chance that an operation undoes an earlier one, if there is one to undo."""

# All times are seconds at the pace 1, which is that of memberlist's profile `lan`.
REPAIR_INTERVAL: Final = 30.0
"""The time between push/pulls, and between attempts to reconnect."""
PATIENCE: Final = 5
IDLE_WAIT: Final = (13, 13)
"""Before the first operation, `quiet` measures the idle rate."""
NO_WAIT: Final = (0, 0)
GOSSIP_WAIT: Final = (1, 3)
DETECTION_WAIT: Final = (14, 30)
FORGETTING_WAIT: Final = (45, 60)
"""The ranges of the waits between operations. After the longest, members have stopped gossiping to a failed one."""
WAIT_WEIGHTS: Final = {NO_WAIT: 3, GOSSIP_WAIT: 3, DETECTION_WAIT: 4, FORGETTING_WAIT: 1}


class Target(Struct, frozen=True):
    """A program, the kinds of operations that it supports, and what can be observed of it."""

    program: str = "moot"
    kinds: tuple[str, ...] = SEARCHED_KINDS
    pace: float = 1.0
    size_min: int = SIZE_MIN
    has_members: bool = True
    has_leader: bool = False

    def cluster(self, size: int, *, snapshots: bool = False) -> ClusterSpec:
        if self.program in SERF_PROGRAMS:
            return build_spec(size=size, program=self.program, profile="lan", snapshots=snapshots)
        return build_spec(size=size, program=self.program)


def examine(program: str) -> Target:
    """Find out what a real program supports. This starts a supervisor, but no member. Raises GossipError."""
    target = Target(program)
    if program not in SERF_PROGRAMS:
        recipe = load_recipe(program)
        size_min = max(SIZE_MIN, recipe.size_min)
        target = Target(program, (), recipe.pace, size_min, recipe.members is not None, LEADER in recipe.values)
    if not (target.has_members or target.has_leader):
        raise Unsupported(
            f"a search cannot tell whether {program_name(program)} is right; "
            "add [members] or the value `leader` to its recipe, or name a scenario with your own checkers"
        )
    spec = target.cluster(target.size_min)
    with Cluster.start(spec, "lab", Purpose.EXPERIMENT, numbered=True) as cluster:
        kinds = tuple(kind for kind in SEARCHED_KINDS if _supports(cluster, spec, kind))
    if not target.has_members:  # after these, the leader would not be judged, and so nothing would
        kinds = tuple(kind for kind in kinds if kind not in REPLACING_KINDS)
    return Target(program, kinds, target.pace, target.size_min, target.has_members, target.has_leader)


def _supports(cluster: Cluster, spec: ClusterSpec, kind: str) -> bool:
    first, second, *_ = spec.names
    operation = KINDS[kind](Cast((first,), (second,), (first,), Random(0)))
    try:
        cluster.check_scenario(Scenario(name=kind, cluster=spec, steps=(Step(do=(operation,)),)))
    except Unsupported:
        return False
    return True


def generate(target: Target, seed: int, avoided: Collection[str] = ()) -> Scenario:
    """The case for a seed. It has no operations of the `avoided` kinds, unless too few others are left."""
    rng = Random(f"case/{seed}")
    size = target.size_min + rng.randint(0, 2)
    cluster = target.cluster(size, snapshots=rng.choice([False, True]))
    wanted = [kind for kind in target.kinds if kind not in avoided]
    choices = wanted if len(wanted) >= 2 else target.kinds
    kinds = rng.sample(choices, min(len(choices), rng.randint(2, 5)))
    outlook = Outlook(cluster.names)
    operations = list(_draw_operations(rng, kinds, outlook))
    if not target.has_members:  # the leader is judged only if all members run
        for start in outlook.repairs():
            outlook.apply(start)
            operations.append(start)
    scenario = Scenario(
        name=f"case-{seed}",
        settle=(REPAIR_INTERVAL + 5) * target.pace,
        start_within=120.0 * max(1.0, target.pace),
        timeout=1200.0 * max(1.0, target.pace),
        cluster=cluster,
        steps=tuple(_timed(rng, operations, target.pace)),
        expects=tuple(_expectations(target, operations, outlook.in_state(ProcessState.ENDED))),
    )
    return renumber(scenario, {number: number for number in range(1, size + 1)})  # numbers are easier to read


def _draw_operations(rng: Random, kinds: Sequence[str], outlook: Outlook) -> Iterator[Operation]:
    nemesis = Nemesis(rng, kinds, outlook, outlook.members)
    for _ in range(rng.randint(3, 6)):
        repairs = outlook.repairs()
        operation = rng.choice(repairs) if repairs and rng.random() < REPAIR_SHARE else nemesis.draw()
        if operation is not None:
            outlook.apply(operation)
            yield operation
    for operation in outlook.ending():
        outlook.apply(operation)
        yield operation


def _timed(rng: Random, operations: Sequence[Operation], pace: float) -> Iterator[Step]:
    """A step is lenient, because a program may refuse a request, and a process may have exited by itself."""
    wait = IDLE_WAIT
    for operation in operations:
        yield Step(do=(operation,), after=round(rng.randint(*wait) * pace, 3), lenient=True)
        (wait,) = rng.choices(list(WAIT_WEIGHTS), list(WAIT_WEIGHTS.values()))
        if isinstance(operation, op.StartOperation):
            wait = max(wait, GOSSIP_WAIT)  # the new process must join first


def _expectations(target: Target, operations: Sequence[Operation], down: Sequence[str]) -> Iterator[Expect]:
    """`down` are the members that have exited at the end."""
    # an attempt to reconnect goes to a random failed member, so those that are down waste most attempts
    within = {"within": PATIENCE * max(1, len(down)) * REPAIR_INTERVAL * target.pace}
    if target.has_members:
        departures = {type(operation) for name in down for operation in _since_last_run(name, operations)}
        if op.Leave in departures or op.ForceLeave in departures:
            yield Expect(check="left-stays-left", bounds=within)
        if op.Prune in departures:
            yield Expect(check="zombie", bounds=within)
    # A consensus protocol can lose its quorum for good if members stay down, or lose their files or addresses.
    is_intact = not down and not any(kind_of(operation) in REPLACING_KINDS for operation in operations)
    if target.has_leader and is_intact:
        yield Expect(check="same-value", bounds=within)


def _since_last_run(name: str, operations: Sequence[Operation]) -> Iterator[Operation]:
    """Yield the operations on a member that is down at the end, back to the one that has ended its process."""
    for operation in reversed(operations):
        if next(iter(op.selectors_in(operation)), ALL) == (name,):
            yield operation
            if isinstance(operation, op.Kill | op.Leave):
                return

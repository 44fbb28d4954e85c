"""Generates runbooks for the servers of Nomad or Consul. About half of them cost the servers their majority.

The tables in tests/fixtures/lab/runbooks hold the verdicts of the real programs, from `bench.bench_runbooks`.
"""

import enum
from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from moot.lab.checks.results import Result
from moot.lab.checks.verdicts import Outcome, Verdict, inconclusive
from moot.lab.language.scenario import Scenario
from moot.lab.runs.recipes import with_only
from moot.lab.runs.scenario_file import load
from moot.lab.runs.simulated import run

DEADLINE: Final = 120
"""The seconds that a gate waits. Consul has needed 12 to 55 s for a vote, and Nomad notices a crash slowly."""
SLEEPS: Final = ("sleep 3s", "sleep 3s", "sleep 60s")
"""Each is too short for a vote, or long enough. A time in between would only measure a race."""
SERVERS_MAX: Final = 7
TABLES: Final = Path(__file__).parents[1] / "fixtures" / "lab" / "runbooks"
CONFIG: Final = TABLES / "no-cleanup.hcl"


class Runbook(NamedTuple):
    """Each step is an operation, `until GOAL` or `sleep DURATION`."""

    name: str
    size: int
    steps: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.name} with {self.size} servers: {'; '.join(self.steps)}"

    def scenario(self, program: str | None = None) -> Scenario:
        """The scenario for a real program or, by default, for the simulator."""
        cluster = f"program = '{program}', config = '{CONFIG}'" if program else "pool = 'nomad'"
        return load(
            f"name = '{self.name}'\nsettle = '3s'\ncluster = {{ size = {self.size}, {cluster} }}\n"
            f"step = [{', '.join(self._tables())}]\nexpect = [{{ check = 'quorum' }}]"
        )

    def _tables(self) -> Iterator[str]:
        for previous, step in pairwise(("", *self.steps)):
            after = f", after = '{previous.removeprefix('sleep ')}'" if previous.startswith("sleep ") else ""
            match step.split(maxsplit=1):
                case ["until", goal]:
                    yield f"{{ until = '{goal}', within = '{DEADLINE}s'{after} }}"
                case [verb, *_] if verb != "sleep":
                    yield f"{{ do = '{step}'{after} }}"


class _State(enum.Enum):
    UP = enum.auto()
    DEAD = enum.auto()
    GONE = enum.auto()
    PAUSED = enum.auto()
    CUT = enum.auto()


class _Action(NamedTuple):
    """Operations, and the state in which they leave their server."""

    server: int
    state: _State
    operations: tuple[str, ...]
    weight: float = 1.0


class _Operator:
    """Chooses legal steps and gates that can be reached. It gives no verdict, and assumes that all servers vote.

    `care` is the chance that it waits for the right gate. The lower that is, the more often it ignores the majority.
    """

    def __init__(self, rng: Random, size: int, care: float) -> None:
        self._rng, self._size, self._care = rng, size, care
        self._states = dict.fromkeys(range(1, size + 1), _State.UP)

    def next_steps(self) -> list[str]:
        actions = [*self._disruptions(), *self._repairs()]
        (action,) = self._rng.choices(actions, [each.weight for each in actions])
        self._states[action.server] = action.state
        return [*action.operations, *self._gates(action)]

    def _servers(self, *states: _State) -> list[int]:
        return [server for server, state in self._states.items() if state in states]

    def _disruptions(self) -> Iterator[_Action]:
        up, voters = self._servers(_State.UP), len(self._states) - len(self._servers(_State.GONE))
        server = self._rng.choice(up)
        is_safe = 2 * (len(up) - 1) > voters
        if is_safe or (len(up) > 1 and self._rng.random() > self._care + 0.5):
            yield _Action(server, _State.DEAD, (f"kill {server}",), 2)
            yield _Action(server, _State.UP, (f"restart {server}",))
            yield _Action(server, _State.UP, (f"restart {server} fresh",), 1.5)
            yield _Action(server, _State.PAUSED, (f"pause {server}",))
            yield _Action(server, _State.CUT, (f"cut {server}",))
        if is_safe or len(up) == voters == 2:
            yield _Action(server, _State.GONE, (f"leave {server}",), 1.5 if is_safe else 0.3)

    def _repairs(self) -> Iterator[_Action]:
        up, new = self._servers(_State.UP), len(self._states) + 1
        for server, state in self._states.items():
            removal = (f"force-leave {server} by {up[0]}",)  # a newer one may not know it
            if state in (_State.DEAD, _State.GONE):
                yield _Action(server, _State.UP, (f"start {server}",))
            if state is _State.DEAD:
                yield _Action(server, _State.GONE, removal, 4)
            if state in (_State.PAUSED, _State.CUT):
                repair = f"resume {server}" if state is _State.PAUSED else f"heal cut {server}"
                yield _Action(server, _State.UP, (repair,), 2)
                yield _Action(server, state, removal)
        if new <= SERVERS_MAX:
            weight = 1.5 if len(up) < self._size else 0.5
            yield _Action(new, _State.UP, ("add",), weight)
            yield _Action(new, _State.UP, ("add alone", f"join {new} {self._rng.choice(up)}"), weight)

    def _gates(self, action: _Action) -> list[str]:
        rng, cut = self._rng, self._servers(_State.CUT)
        is_whole = not self._servers(_State.DEAD, _State.PAUSED, _State.CUT)
        noticed = []
        if action.state is not _State.UP and set(cut) <= {action.server}:  # a server that is cut off hears no news
            is_removed = action.state is _State.GONE or action.operations[0].startswith("force-leave")
            noticed = [f"until {action.server} {'left' if is_removed else 'failed'}"]
        if rng.random() < self._care:
            return [*noticed, f"until voters={len(self._servers(_State.UP))}" if is_whole else "until leader"]
        agreed = [] if cut else ["until agreed"]
        return rng.choice([[], [], [], noticed, noticed, agreed, agreed, ["until leader"], [rng.choice(SLEEPS)]])


def generate_runbook(seed: int) -> Runbook:
    """Steps without a gate between them share an instant in the simulator, so that only their order counts."""
    rng = Random(f"runbook/{seed}")
    size = rng.choice([3, 3, 3, 3, 5])
    operator = _Operator(rng, size, care=rng.choice([1.0, 0.4, 0.2, 0.1, 0.0, 0.0, 0.0]))
    steps = [step for _ in range(rng.randint(4, 8)) for step in operator.next_steps()]
    return Runbook(f"runbook-{seed}", size, tuple(steps))


# the verdicts of real programs


class Measured(NamedTuple):
    """A runbook with the outcome of `quorum` on a real program. `reason` says why the simulator disagrees."""

    runbook: Runbook
    outcome: Outcome
    reason: str = ""


def with_only_quorum(scenario: Scenario) -> Scenario:
    return with_only(scenario, *scenario.expects)


def simulate(runbook: Runbook, seed: int = 1) -> Result:
    return run(with_only_quorum(runbook.scenario()), seed)


def quorum_of(result: Result) -> Verdict:
    """The verdict of `quorum`. It is inconclusive if the run was not judged."""
    verdicts = (verdict for expect, verdict in result.verdicts if expect.check == "quorum")
    return next(verdicts, inconclusive(result.error or result.skip_reason))


def write_table(name: str, rows: Iterable[Measured]) -> None:
    lines = [("name", "servers", "quorum", "steps", "why the simulator differs")]
    lines += [(each.name, str(each.size), outcome, "; ".join(each.steps), reason) for each, outcome, reason in rows]
    (TABLES / f"{name}.tsv").write_text("".join("\t".join(cells).rstrip() + "\n" for cells in lines))


def read_table(name: str) -> Iterator[Measured]:
    for line in (TABLES / f"{name}.tsv").read_text().splitlines()[1:]:
        title, size, outcome, steps, *reason = line.split("\t")
        yield Measured(Runbook(title, int(size), tuple(steps.split("; "))), Outcome(outcome), *reason)

"""Scenarios: a cluster, timed steps, and expectations. The structs below mirror the file format.

```toml
name = "partition"
story = "The network splits in two, and then heals."
source = ["hashicorp/memberlist#222"]

[cluster]
size = 5

[[step]]
at = "2s"                      # time since the members first agreed; use `after` for time since the previous step
do = "partition 1,2 3-5"       # an operation, or a list of operations
for = "20s"                    # the operation is undone after this time

[[step]]
until = "agreed"               # or "3 failed", "3 gone", "groups 2"
within = "60s"

[[expect]]
check = "convergence"
within = "60s"
```

The simulator and real agents run the same files. `moot.lab.runs.scenario_file` reads and writes them.
"""

from collections.abc import Mapping
from typing import Final, Literal, Self, TypeAlias

from msgspec import Struct, field
from msgspec.structs import replace

from moot.lab.model.amounts import Seconds
from moot.lab.model.errors import InvalidField
from moot.lab.model.goals import Goal, ValueGoal, value_name_of
from moot.lab.model.operations import Operation, selectors_in
from moot.lab.model.selectors import ALL, Selector, value_names
from moot.lab.model.spec import ClusterSpec, build_spec

TIME_DIGITS: Final = 6
"""Times are rounded to this many decimal places, so that a sum of delays does not depend on their order."""


class _AnyStep(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A step's start time: `at` counts from when the members first agreed, and `after` from the previous step."""

    at: Seconds | None = None
    after: Seconds = 0.0

    def __post_init__(self) -> None:
        if self.at is not None and self.after:
            raise InvalidField("after", "cannot be combined with at")

    @property
    def needed_values(self) -> list[str]:
        """The names of the values that the step's selectors or its goal depend on."""
        return []

    @property
    def delay(self) -> float:
        """The value of `at` or `after`, whichever is set."""
        return self.after if self.at is None else self.at

    def due(self, began: float, previous: float) -> float:
        """The step's start, if the first step could start at `began`, and the previous one ended at `previous`."""
        return round(previous + self.after if self.at is None else max(previous, began + self.at), TIME_DIGITS)

    def with_delay(self, seconds: float) -> Self:
        return replace(self, after=seconds) if self.at is None else replace(self, at=seconds)


class Step(_AnyStep, frozen=True, kw_only=True, tag=True):
    """Run operations, one after the other. If `lasts` is set, undo each after that many seconds.

    An operation that fails or is refused fails the run, unless the step is `lenient`. If the programs or the
    network do not support an operation, the scenario is skipped, unless the step is `optional`.
    """

    do: tuple[Operation, ...]
    lasts: Seconds | None = field(default=None, name="for")
    lenient: bool = False
    optional: bool = False

    @property
    def needed_values(self) -> list[str]:
        return value_names(selector for operation in self.do for selector in selectors_in(operation))


class Wait(_AnyStep, frozen=True, kw_only=True, tag=True):
    """Wait until a goal is reached. If that takes longer than `within`, the `reached` check fails."""

    until: Goal
    within: Seconds = 60.0

    @property
    def needed_values(self) -> list[str]:
        return [value_name_of(self.until)] if isinstance(self.until, ValueGoal) else []


class RandomFaults(_AnyStep, frozen=True, kw_only=True, tag=True):
    """Inject random faults that overlap. One starts every `every` seconds, and all end after `lasts` seconds."""

    faults: tuple[str, ...] = field(name="random")
    lasts: Seconds = field(name="for")
    every: Seconds = 5.0
    members: Selector = ALL

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.every:
            raise InvalidField("every", "must be above zero")
        if not self.lasts:
            raise InvalidField("for", "must be above zero")


AnyStep: TypeAlias = Step | Wait | RandomFaults
Expected: TypeAlias = Literal["holds", "violated"]
Need: TypeAlias = Literal["udp", "tcp", "events"]
"""The members listen for their peers on this transport, or they reveal the user events that they receive."""


class Expect(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """An `[[expect]]` table: a checker and its bounds. `on` restricts the check to simulated or real runs.

    `check` is the name of a built-in checker, or `FILE.py:FUNCTION` with an absolute path. `verdict` is the expected
    outcome.
    """

    check: str
    bounds: Mapping[str, object] = field(default_factory=dict)
    on: Literal["simulator", "processes"] | None = None
    verdict: Expected = "holds"

    @property
    def is_own(self) -> bool:
        """Whether the checker is a user's function."""
        return ":" in self.check

    @property
    def name(self) -> str:
        """The checker's name without its file."""
        return self.check.rpartition(":")[2]


EXPECT_KEYS: Final = ("check", "on", "verdict")
"""The keys of an `[[expect]]` table that are not bounds."""


class Scenario(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The contents of a scenario file. The run continues for `settle` seconds after the last step and undo.

    The members have `start_within` seconds to start and agree. A real run is aborted after `timeout` seconds. It is
    skipped if the programs lack one of the `needs`, because the scenario would then test nothing.
    """

    name: str
    story: str = ""
    source: tuple[str, ...] = ()
    needs: tuple[Need, ...] = ()
    settle: Seconds = 0.0
    start_within: Seconds = 120.0
    timeout: Seconds = 600.0
    cluster: ClusterSpec = field(default_factory=build_spec)
    steps: tuple[AnyStep, ...] = field(default=(), name="step")
    expects: tuple[Expect, ...] = field(default=(), name="expect")

    def __post_init__(self) -> None:
        if not self.name or self.name.strip() != self.name or "\n" in self.name:
            raise InvalidField("name", "must be one non-empty line without surrounding spaces")

    @property
    def least_seconds(self) -> float:
        """How long the run takes if each operation finishes, and each goal is reached, at once."""
        now = end = 0.0
        for step in self.steps:
            now = step.due(0.0, now) + (step.lasts if isinstance(step, RandomFaults) else 0.0)
            end = max(end, now + (step.lasts or 0.0) if isinstance(step, Step) else now)
        return end + self.settle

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

Members are called `moot-1`, `moot-2` and so on; `gossip.faults.selectors` describes other ways to select them, and
`gossip.faults.operations` lists all operations. The simulator and real agents run the same files.
"""

import dataclasses
import json
import re
import tomllib
from collections.abc import Callable, Mapping, Sequence
from difflib import get_close_matches
from itertools import zip_longest
from types import NoneType
from typing import Annotated, Any, Final, Literal, Self, TypeAlias, TypeVar, get_args

import msgspec
from msgspec import Meta, Struct, field

from moot.gossip.config import PROFILES, SerfConfig, SwimConfig
from moot.gossip.errors import ConfigError
from moot.gossip.faults.model import Faults
from moot.gossip.serf.pools import PoolKind, pool_label
from moot.lab.checks.membership import CHECKERS, Bound, bounds_of
from moot.lab.model.amounts import Seconds, from_text
from moot.lab.model.operations import Operation, apply
from moot.lab.model.selectors import CLONE, check, select
from moot.lab.runs.nemesis import FAULT_GENERATORS

T = TypeVar("T")
Setting: TypeAlias = float | int | bool | str
SETTING_TYPES: Final[dict[str, Any]] = {
    info.name: Seconds if info.type is float else info.type
    for info in (*dataclasses.fields(SwimConfig), *dataclasses.fields(SerfConfig))
}
_LISTS: Final = ("source", "keys", "islands", "labels", "do", "random")
"""Keys that accept a single string in place of a list."""


class ClusterSpec(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The `[cluster]` table of a scenario.

    `keys` lists names from which gossip keys are derived, primary first. `serf` is the number of real serf agents;
    the simulator ignores it. Each entry in `islands` selects members that start as a separate pool, and `labels`
    gives each of those pools a gossip label. If `snapshots` is true, members restart from their snapshots. `settings`
    overrides SwimConfig and SerfConfig fields.
    """

    size: Annotated[int, Meta(ge=1, le=10_000)] = 5
    profile: Literal["local", "lan", "wan"] = "local"
    pool: PoolKind = "serf"
    keys: tuple[str, ...] = ()
    serf: Annotated[int, Meta(ge=0)] = 0
    islands: tuple[str, ...] = ()
    labels: tuple[str, ...] = ()
    snapshots: bool = False
    settings: Mapping[str, Setting] | None = None

    def __post_init__(self) -> None:
        if self.serf > self.size:
            raise ConfigError(f"serf: must be at most the cluster size ({self.size})")
        if self.labels and len(self.labels) != len(self.islands):
            raise ConfigError("labels: must have one label per island")
        for island in self.islands:
            select(island, self.names)
        self.configs()

    @property
    def names(self) -> list[str]:
        """The member names, which are the same in the simulator and on real agents."""
        return [f"moot-{number}" for number in range(1, self.size + 1)]

    @property
    def groups(self) -> list[list[str]]:
        """The initial pools: one per island, and one for the remaining members."""
        islands = [select(island, self.names) for island in self.islands]
        rest = [name for name in self.names if not any(name in island for island in islands)]
        return [*islands, *([rest] if rest else [])]

    @property
    def member_labels(self) -> dict[str, str]:
        """The label of each member that has one."""
        given = {name: label for island, label in zip(self.groups, self.labels, strict=False) for name in island}
        labels = {name: pool_label(self.pool, given.get(name, "")) for name in self.names}
        return {name: label for name, label in labels.items() if label}

    @property
    def formed(self) -> "Goal":
        """The goal that is reached once each initial pool has formed."""
        return Goal(f"groups {len(self.groups)}") if len(self.groups) > 1 else Goal("agreed")

    @property
    def mostly_serf(self) -> bool:
        """Whether more than half of the members are real serf agents."""
        return 2 * self.serf > self.size

    def configs(self) -> tuple[SwimConfig, SerfConfig]:
        """The profile's configuration with `settings` applied. Raises ConfigError."""
        serf: dict[str, Any] = dict(self.settings or {})
        swim = {info.name: serf.pop(info.name) for info in dataclasses.fields(SwimConfig) if info.name in serf}
        return dataclasses.replace(PROFILES[self.profile], **swim), SerfConfig(**serf)


class Goal(str):
    """A condition that a step can wait for. Raises ConfigError for invalid text.

    - `agreed`: every running agent sees all running agents, and no others, as alive.
    - `MEMBERS alive|failed|left`: every running agent sees these members with that status.
    - `MEMBERS gone`: no running agent lists these members.
    - `groups 2`: the agents form two pools.

    As in Serf, a suspect member counts as alive.
    """

    kind: str
    members: str
    number: int

    def __new__(cls, text: str) -> "Goal":
        self = super().__new__(cls, text)
        match = re.fullmatch(r"(agreed)|(groups) ([1-9]\d{0,4})|(\S+) (alive|failed|left|gone)", text)
        if match is None:
            raise ConfigError(f"{text!r} is not a goal; write agreed, NAME alive|failed|left|gone, or groups N")
        self.kind = match[1] or match[2] or match[5]
        self.number = int(match[3] or 0)
        self.members = check(match[4]) if match[4] else ""
        return self

    def is_reached(
        self, names: Sequence[str], running: Sequence[str], view: Callable[[str], Mapping[str, str]]
    ) -> bool:
        """Whether the goal holds in the view of every `running` agent. `names` lists all members.

        `view` returns the status of each member that an agent lists.
        """
        if self.members:
            wanted = select(self.members, names)
            statuses = (seen.get(name, "gone") for seen in map(view, running) for name in wanted)
            return bool(running) and all(
                self.kind == ("alive" if status == "suspect" else status) for status in statuses
            )
        members = {name.partition(CLONE)[0] for name in running}
        alive = ("alive", "suspect", "leaving")
        views = (frozenset(name for name, status in view(agent).items() if status in alive) for agent in running)
        if self.kind == "agreed":
            return bool(running) and all(seen == members for seen in views)
        groups = set(views)
        return len(groups) == self.number and sum(map(len, groups)) == len(members)


class _AnyStep(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A step's start time: `at` counts from when the members first agreed, and `after` from the previous step."""

    at: Seconds | None = None
    after: Seconds = 0.0

    def __post_init__(self) -> None:
        if self.at is not None and self.after:
            raise ConfigError("after: cannot be combined with at")

    @property
    def delay(self) -> float:
        """The value of `at` or `after`, whichever is set."""
        return self.after if self.at is None else self.at

    def with_delay(self, seconds: float) -> Self:
        return msgspec.structs.replace(self, **{"after" if self.at is None else "at": seconds})


class Step(_AnyStep, frozen=True, kw_only=True, tag=True):
    """Run operations. If `lasts` is set, undo them after that many seconds.

    An operation that fails is recorded as a failed command, unless the step is `lenient`.
    """

    do: tuple[Operation, ...]
    lasts: Seconds | None = field(default=None, name="for")
    lenient: bool = False


class Wait(_AnyStep, frozen=True, kw_only=True, tag=True):
    """Wait until a goal is reached. If that takes longer than `within`, the `reached` check fails."""

    until: Goal
    within: Seconds = 60.0


class RandomFaults(_AnyStep, frozen=True, kw_only=True, tag=True):
    """Inject random faults, one at a time. A new one starts every `every` seconds, for `lasts` seconds in all."""

    faults: Annotated[tuple[str, ...], Meta(min_length=1)] = field(name="random")
    lasts: Seconds = field(name="for")
    every: Seconds = 5.0
    members: str = "all"

    def __post_init__(self) -> None:
        super().__post_init__()
        if unknown := [fault for fault in self.faults if fault not in FAULT_GENERATORS]:
            raise ConfigError(
                f"random: {unknown[0]!r} is not a random fault; choose from {', '.join(FAULT_GENERATORS)}"
            )
        if not self.every:
            raise ConfigError("every: must be above zero")


AnyStep: TypeAlias = Step | Wait | RandomFaults


class Expect(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """An `[[expect]]` table: a checker and its bounds. `on` restricts the check to simulated or real runs.

    `verdict` is the expected outcome. `serf` overrides it if most members are real serf agents.
    """

    check: str
    bounds: Mapping[str, Bound]
    on: Literal["", "simulator", "processes"] = ""
    verdict: Literal["holds", "violated", "any"] = "holds"
    serf: Literal["", "holds", "violated", "any"] = ""


class Scenario(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The contents of a scenario file. The run continues for `settle` seconds after the last step."""

    name: str
    story: str = ""
    source: tuple[str, ...] = ()
    settle: Seconds = 0.0
    cluster: ClusterSpec = ClusterSpec()
    steps: Annotated[tuple[AnyStep, ...], Meta(max_length=1000)] = field(default=(), name="step")
    expects: tuple[Expect, ...] = field(default=(), name="expect")

    def __post_init__(self) -> None:
        if not self.name or self.name.strip() != self.name or "\n" in self.name:
            raise ConfigError("name: must be one non-empty line without surrounding spaces")


# reading files


def load(text: str, path: str = "scenario") -> Scenario:
    """Parse a scenario file. Raises ConfigError naming the file, the line and the key."""
    file = _File(text, path)
    file.tables["cluster"] = _cluster(file)
    for key, read in (("step", _step), ("expect", _expect)):
        tables = file.read(list[dict[str, Any]], file.tables.get(key, []), key)
        file.tables[key] = [read(file, table, number) for number, table in enumerate(tables)]
    scenario = file.read(Scenario, file.tables)
    _check_members(file, scenario)
    return scenario


class _File:
    """A parsed TOML file that reports errors with line numbers."""

    def __init__(self, text: str, name: str) -> None:
        self._lines = text.splitlines()
        self._name = name
        try:
            self.tables = tomllib.loads(text)
        except (tomllib.TOMLDecodeError, RecursionError) as error:
            line = re.search(r"at line (\d+)", str(error))
            raise ConfigError(f"{name}:{line[1] if line else len(self._lines)}: {error}") from None
        except ValueError:  # Python refuses to convert more than 4,300 digits
            raise ConfigError(f"{name}: a number has too many digits") from None

    def read(self, kind: type[T], value: object, *path: str | int) -> T:
        """Convert the value at a path to `kind`. Raises ConfigError."""
        if isinstance(value, dict):
            value = {key: [item] if key in _LISTS and isinstance(item, str) else item for key, item in value.items()}
        try:
            return msgspec.convert(value, kind, dec_hook=from_text)
        except msgspec.ValidationError as error:
            text, _, place = str(error).partition(" - at `$")
            text = text.replace("Object missing required field", "needs the key")
            inner = [int(key) if key.isdecimal() else key for key in re.findall(r"[\w-]+", place)]
            if unknown := re.fullmatch("Object contains unknown field `(.*)`", text):
                text = f"unknown{_suggestion(unknown[1], [] if inner else list(_types(kind)))}"
                inner.append(unknown[1])
            elif invalid := re.fullmatch("Invalid (?:enum )?value '(.*)'", text):
                text = f"invalid value '{invalid[1]}'{_suggestion(invalid[1], _choices(_types(kind)[inner[0]]))}"
            elif own := re.fullmatch(r"([\w-]+): (.*)", text):
                inner, text = [*inner, own[1]], own[2]
            raise self.error(text, *path, *inner) from None

    def read_keys(self, types: Mapping[str, Any], table: Mapping[str, object], *path: str | int) -> dict[str, Any]:
        """Convert each value in a table to the type given for its key. Raises ConfigError."""
        for key in table:
            if key not in types:
                raise self.error(f"unknown{_suggestion(key, list(types))}", *path, key)
        return {key: self.read(types[key], value, *path, key) for key, value in table.items()}

    def error(self, text: str, *path: str | int) -> ConfigError:
        """Build an error for the value at `path`, which consists of keys and zero-based list indexes."""
        key = ".".join(str(part + 1 if isinstance(part, int) else part) for part in path)
        return ConfigError(f"{self._name}:{self._line_of(path)}: {key}{': ' * bool(key)}{text}")

    def _line_of(self, path: Sequence[str | int]) -> int:
        """The line number of the path's last key, or of its nearest parent if that key does not start a line."""
        found = 0
        for key, number in zip_longest(path, path[1:]):
            written = re.compile(rf"\s*\[*\s*([\w-]+\.)*{re.escape(str(key))}\s*[]=]")
            lines = [at for at, line in enumerate(self._lines) if at >= found and written.match(line)]
            if lines:
                found = lines[min(number if isinstance(number, int) else 0, len(lines) - 1)]
        return found + 1


def _types(kind: type) -> dict[str | int, Any]:
    """The types of a struct's fields, keyed by their TOML names."""
    return {info.encode_name: info.type for info in msgspec.structs.fields(kind)}


def _choices(kind: Any) -> list[str]:  # noqa: ANN401  # mypy has no type for Literals and unions
    """The values of a Literal, or the tags of a union of structs."""
    choices = [choice for choice in get_args(kind) if choice not in ("", NoneType)]
    return [choice if isinstance(choice, str) else choice.__struct_config__.tag for choice in choices]


def _suggestion(wrong: str, choices: Sequence[Any]) -> str:
    if near := get_close_matches(wrong, choices, n=1):
        return f"; did you mean {near[0]}?"
    return f"; choose {', '.join(choices[:-1])} or {choices[-1]}" if choices else ""


def _cluster(file: _File) -> ClusterSpec:
    table = file.read(dict[str, Any], file.tables.get("cluster", {}), "cluster")
    if "settings" in table:
        settings = file.read(dict[str, Any], table["settings"], "cluster", "settings")
        table["settings"] = file.read_keys(SETTING_TYPES, settings, "cluster", "settings")
    return file.read(ClusterSpec, table, "cluster")


def _step(file: _File, table: dict[str, Any], number: int) -> AnyStep:
    kinds: dict[str, type[AnyStep]] = {"do": Step, "until": Wait, "random": RandomFaults}
    for key, kind in kinds.items():
        if key in table:
            return file.read(kind, table, "step", number)
    raise file.error("needs one of the keys `do`, `until` or `random`", "step", number)


def _expect(file: _File, table: dict[str, Any], number: int) -> Expect:
    path = ("expect", number)
    name = str(table.get("check"))
    if name not in CHECKERS:
        raise file.error(f"there is no checker {name!r}{_suggestion(name, list(CHECKERS))}", *path, "check")
    types = {key: bool if isinstance(default, bool) else Seconds for key, default in bounds_of(name).items()}
    bounds = {key: table.pop(key) for key in list(table) if key not in ("check", "on", "verdict", "serf")}
    return file.read(Expect, table | {"bounds": file.read_keys(types, bounds, *path)}, *path)


def _check_members(file: _File, scenario: Scenario) -> None:
    """Raises ConfigError if a step refers to a member that does not exist."""
    members = scenario.cluster.names
    operations = [operation for step in scenario.steps if isinstance(step, Step) for operation in step.do]
    agents = members + [
        f"{CLONE}{number}" for number in range(sum(operation.verb == "clone" for operation in operations))
    ]
    for number, step in enumerate(scenario.steps):
        key = "do" if isinstance(step, Step) else "until" if isinstance(step, Wait) else "members"
        try:
            if isinstance(step, Step):
                for operation in step.do:
                    check_operation(operation, agents)
            elif selector := step.until.members if isinstance(step, Wait) else step.members:
                select(selector, members)
        except ConfigError as error:
            raise file.error(str(error), "step", number, key) from None


def check_operation(operation: Operation, agents: Sequence[str]) -> None:
    """Raises ConfigError if an operation selects an agent that does not exist."""
    if not apply(Faults(), operation, agents):
        for selector in (operation.parts.get(part) for part in ("MEMBERS", "TARGETS", "VIA", "BY")):
            if selector and CLONE not in selector:  # clones get their names when they start
                select(selector, agents)


# writing files


def dump(scenario: Scenario) -> str:
    """Format a scenario as TOML."""
    heading, cluster = _keys(scenario), _keys(scenario.cluster)
    for key in ("cluster", "step", "expect"):
        heading.pop(key, None)
    tables = [("", heading), ("[cluster]", cluster)]
    tables += [("[[step]]", _keys(step)) for step in scenario.steps]
    for expect in scenario.expects:
        keys = _keys(expect)
        tables.append(("[[expect]]", keys | keys.pop("bounds")))
    lines = []
    for header, table in tables:
        lines += ["", header, *(f"{key} = {_toml(value)}" for key, value in table.items())]
    return "\n".join(lines[2:]) + "\n"


def _keys(part: Struct) -> dict[str, Any]:
    """A struct's keys and values, omitting defaults."""
    fields = msgspec.structs.fields(part)
    return {info.encode_name: getattr(part, info.name) for info in fields if getattr(part, info.name) != info.default}


def _toml(value: object) -> str:
    match value:
        case bool():
            return str(value).lower()
        case str():
            return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
        case list() | tuple():
            return f"[{', '.join(map(_toml, value))}]"
        case dict():
            return f"{{ {', '.join(f'{key} = {_toml(item)}' for key, item in value.items())} }}"
        case Struct():
            return _toml(msgspec.to_builtins(value))
    return repr(value)

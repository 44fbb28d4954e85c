"""Reads and writes scenario files. `moot.lab.model.scenario` describes the format."""

import re
import tomllib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from difflib import get_close_matches
from itertools import zip_longest
from typing import Any, Final, Literal, TypeAlias, TypeVar, Union, get_args, get_origin

import msgspec
import tomli_w
from msgspec import Struct

from moot.gossip.errors import ConfigError
from moot.lab.checks.registry import CHECKERS
from moot.lab.model.amounts import decode_seconds
from moot.lab.model.errors import InvalidField, Refused
from moot.lab.model.goals import format_goal, parse_goal
from moot.lab.model.operations import Add, Clone, Operation
from moot.lab.model.operations.syntax import format_operation, parse_operation
from moot.lab.model.roster import Roster
from moot.lab.model.scenario import AnyStep, Expect, RandomFaults, Scenario, Step, Wait
from moot.lab.model.selectors import format_selector, parse_selector, select
from moot.lab.model.spec import SETTING_TYPES, SIZE_MAX, ClusterSpec
from moot.lab.runs.nemesis import check_kinds

T = TypeVar("T")
S = TypeVar("S", bound=Struct)
STEPS_MAX: Final = 1000
_EXPECT_KEYS: Final = ("check", "on", "verdict", "serf")
"""The keys of an `[[expect]]` table that are not bounds of its checker."""


def load(text: str, path: str = "scenario") -> Scenario:
    """Parse a scenario file. Raises ConfigError naming the file, the line and the key."""
    lines = text.splitlines()
    try:
        tables = tomllib.loads(text)
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        line = re.search(r"at line (\d+)", str(error))  # before Python 3.14, the error has no attribute for it
        raise ConfigError(f"{path}:{line[1] if line else len(lines)}: {error}") from None
    except ValueError:  # Python refuses to convert more than 4,300 digits
        raise ConfigError(f"{path}: a number has too many digits") from None
    try:
        return _read_scenario(_Value(tables))
    except _Mistake as mistake:
        raise ConfigError(f"{path}:{_line_of(mistake.place, lines)}: {mistake}") from None


def check(scenario: Scenario) -> None:
    """Raises ConfigError if a scenario that was changed in code would not be valid as a file."""
    load(dump(scenario), scenario.name)


# values and their places


_Place: TypeAlias = tuple[str | int, ...]
"""The keys and zero-based list indexes that lead to a value."""
_Reader: TypeAlias = Callable[["_Value"], object]


class _Mistake(Exception):
    def __init__(self, place: _Place, problem: str) -> None:
        key = ".".join(str(part + 1) if isinstance(part, int) else part for part in place)
        super().__init__(f"{key}: {problem}" if key else problem)
        self.place = place


@contextmanager
def _errors_at(place: _Place) -> Iterator[None]:
    """Turn errors about a value into a _Mistake at its place."""
    try:
        yield
    except InvalidField as error:
        raise _Mistake((*place, error.key), error.problem) from None
    except (ConfigError, msgspec.ValidationError) as error:
        raise _Mistake(place, str(error)) from None


class _Value:
    """A value in a TOML file. Its methods raise _Mistake if it is not what they expect."""

    def __init__(self, raw: object, place: _Place = ()) -> None:
        self.raw = raw
        self.place = place

    def convert(self, kind: Any) -> Any:  # noqa: ANN401  # mypy has no type for Literals and unions
        choices = _choices(kind)
        if choices and isinstance(self.raw, str) and self.raw not in choices:
            raise _Mistake(self.place, f"invalid value {self.raw!r}{_suggestion(self.raw, choices)}")
        with _errors_at(self.place):
            return msgspec.convert(self.raw, kind, dec_hook=decode_seconds)

    def parse(self, parse: Callable[[str], T]) -> T:
        """Read a string, and parse it."""
        with _errors_at(self.place):
            return parse(self.convert(str))

    def items(self) -> list["_Value"]:
        """The items of a list. A single string counts as a list of one."""
        if isinstance(self.raw, str):
            return [self]
        return [_Value(item, (*self.place, index)) for index, item in enumerate(self.convert(list))]

    def table(self, known: Collection[str] | None = None) -> dict[str, "_Value"]:
        """The values of a table. If `known` is given, any other key is a mistake."""
        table = {key: _Value(raw, (*self.place, key)) for key, raw in self.convert(dict).items()}
        for key, value in table.items():
            if known is not None and key not in known:
                raise _Mistake(value.place, f"unknown{_suggestion(key, list(known))}")
        return table

    def typed_table(self, types: Mapping[str, Any]) -> dict[str, Any]:
        """Read a table, and convert each value to the type of its key."""
        return {key: value.convert(types[key]) for key, value in self.table(types).items()}

    def struct(self, kind: type[S], **readers: _Reader) -> S:
        """Read a table into a struct. `readers` handle the keys whose values need more than a conversion."""
        fields = {info.encode_name: info for info in msgspec.structs.fields(kind)}
        table = self.table(fields)
        arguments = {}
        for key, info in fields.items():
            if key in table:
                arguments[info.name] = readers[key](table[key]) if key in readers else table[key].convert(info.type)
            elif info.required:
                raise _Mistake(self.place, f"needs the key `{key}`")
        with _errors_at(self.place):
            return kind(**arguments)


def _choices(kind: object) -> list[str]:
    """The values of a Literal type, which may be optional. Other types have none."""
    if get_origin(kind) is Union:
        return [choice for member in get_args(kind) for choice in _choices(member)]
    return list(get_args(kind)) if get_origin(kind) is Literal else []


def _suggestion(wrong: str, choices: Sequence[str]) -> str:
    if near := get_close_matches(wrong, choices, n=1):
        return f"; did you mean {near[0]}?"
    if len(choices) > 1:
        return f"; choose {', '.join(choices[:-1])} or {choices[-1]}"
    return f"; the only choice is {choices[0]}" if choices else ""


def _line_of(place: _Place, lines: Sequence[str]) -> int:
    """The line number of the place's last key, or of its nearest parent if that key does not start a line."""
    found = 0
    for key, following in zip_longest(place, place[1:]):
        if isinstance(key, int):
            continue
        written = re.compile(rf"\s*\[*\s*([\w-]+\.)*{re.escape(key)}\s*[]=]")
        matches = [index for index in range(found, len(lines)) if written.match(lines[index])]
        if not matches:
            continue
        found = matches[0]
        if isinstance(following, int) and lines[found].lstrip().startswith("[["):  # each item has its own header
            found = matches[min(following, len(matches) - 1)]
    return found + 1


# reading


def _each(read: _Reader) -> _Reader:
    """A reader for a list, given a reader for its items."""
    return lambda value: tuple(read(item) for item in value.items())


def _parsed(parse: Callable[[str], object]) -> _Reader:
    return lambda value: value.parse(parse)


_read_strings: Final = _each(_parsed(str))


def _read_scenario(file: _Value) -> Scenario:
    scenario = file.struct(
        Scenario, source=_read_strings, cluster=_read_cluster, step=_each(_read_step), expect=_each(_read_expect)
    )
    if len(scenario.steps) > STEPS_MAX:
        raise _Mistake(("step",), f"a scenario can have at most {STEPS_MAX} steps")
    roster = Roster(scenario.cluster)
    for index, step in enumerate(scenario.steps):
        _check_members(step, scenario.cluster, roster, ("step", index))
    return scenario


def _read_cluster(cluster: _Value) -> ClusterSpec:
    return cluster.struct(
        ClusterSpec,
        keys=_read_strings,
        islands=_each(_parsed(parse_selector)),
        labels=_read_strings,
        settings=lambda settings: settings.typed_table(SETTING_TYPES),
    )


def _read_step(step: _Value) -> AnyStep:
    keys = step.table()
    if "do" in keys:
        return step.struct(Step, do=_each(_parsed(parse_operation)))
    if "until" in keys:
        return step.struct(Wait, until=_parsed(parse_goal))
    if "random" in keys:
        return step.struct(RandomFaults, random=_read_kinds, members=_parsed(parse_selector))
    raise _Mistake(step.place, "needs one of the keys `do`, `until` or `random`")


def _read_kinds(value: _Value) -> tuple[str, ...]:
    kinds = tuple(item.parse(str) for item in value.items())
    with _errors_at(value.place):
        check_kinds(kinds)
    return kinds


def _read_expect(expect: _Value) -> Expect:
    table = expect.table()
    if "check" not in table:
        raise _Mistake(expect.place, "needs the key `check`")
    name = table["check"].parse(str)
    if name not in CHECKERS:
        raise _Mistake(table["check"].place, f"there is no checker {name!r}{_suggestion(name, list(CHECKERS))}")
    own = {key: value.raw for key, value in table.items() if key in _EXPECT_KEYS}
    bounds = {key: value.raw for key, value in table.items() if key not in _EXPECT_KEYS}
    typed_bounds = _Value(bounds, expect.place).typed_table(CHECKERS[name].bound_types())
    return msgspec.structs.replace(_Value(own, expect.place).struct(Expect), bounds=typed_bounds)


def _check_members(step: AnyStep, cluster: ClusterSpec, roster: Roster, place: _Place) -> None:
    """Check that a step names only members that exist by then, and add those that it creates to the roster."""
    match step:
        case Step():
            with _errors_at((*place, "do")):
                for operation in step.do:
                    _check_operation(operation, roster)
        case Wait():
            with _errors_at((*place, "until")):
                roster.resolve_goal(step.until)
        case RandomFaults():
            with _errors_at((*place, "members")):
                # the faults are drawn before the run begins, when only the initial members exist
                if not select(step.members, cluster.names):
                    raise ConfigError(f"{format_selector(step.members)} selects no member")


def _check_operation(operation: Operation, roster: Roster) -> None:
    try:
        resolved = roster.resolve(operation)
    except Refused:
        return  # its members exist, and the run records the refusal as a failed command
    if isinstance(resolved, Add | Clone):
        roster.add(roster.new_agents(resolved))
    if len(roster.members) > SIZE_MAX:
        raise ConfigError(f"a cluster can have at most {SIZE_MAX} members")


# writing


def dump(scenario: Scenario) -> str:
    """Format a scenario as TOML. Keys with default values are omitted."""
    heading = _table_of(scenario)
    for key in ("cluster", "step", "expect"):
        heading.pop(key, None)
    cluster = _table_of(scenario.cluster)
    if scenario.cluster.islands:
        cluster["islands"] = [format_selector(island) for island in scenario.cluster.islands]
    # write the headers by hand, because tomli-w would put short steps into one inline array
    parts = [tomli_w.dumps(heading), tomli_w.dumps({"cluster": cluster})]
    parts += [f"[[step]]\n{tomli_w.dumps(_step_table(step))}" for step in scenario.steps]
    parts += [f"[[expect]]\n{tomli_w.dumps(_expect_table(expect))}" for expect in scenario.expects]
    return "\n".join(parts)


def _step_table(step: AnyStep) -> dict[str, object]:
    table = _table_of(step)
    match step:
        case Step():
            texts = [format_operation(operation) for operation in step.do]
            table["do"] = texts[0] if len(texts) == 1 else texts
        case Wait():
            table["until"] = format_goal(step.until)
        case RandomFaults() if "members" in table:
            table["members"] = format_selector(step.members)
    return table


def _expect_table(expect: Expect) -> dict[str, object]:
    table = _table_of(expect)
    table.pop("bounds", None)
    return {**table, **expect.bounds}


def _table_of(part: Struct) -> dict[str, object]:
    """A struct's keys and values, omitting defaults."""
    table = {}
    for info in msgspec.structs.fields(part):
        default = info.default if info.default_factory is msgspec.NODEFAULT else info.default_factory()
        value = getattr(part, info.name)
        if value != default:
            table[info.encode_name] = value
    return table

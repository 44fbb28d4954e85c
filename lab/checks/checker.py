"""The base class of checkers."""

import re
from typing import Annotated, Any, TypeAlias

import msgspec
from msgspec import Meta, Struct

from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Verdict

Count: TypeAlias = Annotated[int, Meta(ge=0)]


class Checker(Struct, kw_only=True, rename="kebab", forbid_unknown_fields=True):
    """Tests one property of a simulated or real run.

    The fields of a subclass are its bounds: a `Count`, `Seconds` or `bool`, each with a default. None means no limit.
    Scenario files spell the class and its fields with hyphens, such as `left-stays-left` and `healthy-only`. Reports
    show the first paragraph of the subclass's docstring.
    """

    def judge(self, run: Timeline) -> Verdict:
        raise NotImplementedError

    @classmethod
    def name(cls) -> str:
        """The checker's name in scenario files."""
        return re.sub("(?<!^)(?=[A-Z])", "-", cls.__name__).lower()

    @classmethod
    def bound_types(cls) -> dict[str, Any]:
        """The type of each bound, keyed as in scenario files."""
        return {info.encode_name: info.type for info in msgspec.structs.fields(cls)}


def exceeds(amount: float, limit: float | None) -> bool:
    """Whether an amount is above a bound. None means no limit."""
    return limit is not None and amount > limit

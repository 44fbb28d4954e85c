"""The base class of checkers."""

import re
from typing import Annotated, Any, Final, TypeAlias, get_args

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from moot.lab.checks.gaps import unreadable_list
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import NotApplicable, Outcome, Verdict, too_early, took
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Observable

Count: TypeAlias = Annotated[int, Meta(ge=0)]
_POLLED: Final = frozenset({Observable.MEMBERS, Observable.VALUES})


class Checker(Struct, kw_only=True, rename="kebab", forbid_unknown_fields=True):
    """Tests one property of a simulated or real run.

    The fields of a subclass are its bounds, such as a `Count` or `Seconds`, each with a default. None means no limit.
    Scenario files spell the class and its fields with hyphens, such as `left-stays-left` and `healthy-only`. Reports
    show the first paragraph of the subclass's docstring.
    """

    def needs(self) -> list[Observable]:
        """The observables that an agent must supply in order to be one of the `observers` that `judge` gets."""
        return []

    def judge(self, run: Timeline) -> Verdict:
        """Judge a run as if every change had been recorded at once. May raise NotApplicable."""
        raise NotImplementedError

    def verdict(self, run: Timeline) -> Verdict:
        """Judge a run by the agents that supply what this checker needs, and allow for delays and gaps in polling."""
        try:
            run = run.observed_by(self.needs())
            verdict = self.judge(run)
        except NotApplicable as reason:
            return reason.verdict
        if verdict.outcome is Outcome.HOLDS and Observable.MEMBERS in self.needs():
            doubt = unreadable_list(run)
            return verdict if doubt is None else doubt
        if verdict.outcome is not Outcome.VIOLATED or not run.polling or _POLLED.isdisjoint(self.needs()):
            return verdict
        longer = {name: seconds + run.polling for name, seconds in self.durations().items()}
        lenient = replace(self, **longer).judge(run)
        if lenient.outcome is Outcome.VIOLATED:
            return verdict
        summary = f"{verdict.summary}, but polling every {took(run.polling)} may have caused that"
        return too_early(summary, lenient.decided_at, **verdict.figures)

    def durations(self) -> dict[str, float]:
        """The bounds that are durations, in seconds, including those that have their default values."""
        kind: object = Seconds
        fields = [info for info in msgspec.structs.fields(self) if kind in (info.type, *get_args(info.type))]
        return {info.name: getattr(self, info.name) for info in fields if getattr(self, info.name) is not None}

    @classmethod
    def check_name(cls) -> str:
        """The checker's name in scenario files."""
        return re.sub("(?<!^)(?=[A-Z])", "-", cls.__name__).lower()

    @classmethod
    def bound_types(cls) -> dict[str, Any]:
        """The type of each bound, keyed as in scenario files."""
        return {info.encode_name: info.type for info in msgspec.structs.fields(cls)}


def exceeds(amount: float, limit: float | None) -> bool:
    """Whether an amount is above a bound. None means no limit."""
    return limit is not None and amount > limit

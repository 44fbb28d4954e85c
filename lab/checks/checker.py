"""The base class of checkers."""

import re
from typing import Annotated, Any, Final, TypeAlias, get_args

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from moot.gossip.text import count
from moot.lab.checks.gaps import (
    BRIEF_GAP,
    all_in_gaps,
    describe_brief_gaps,
    describe_overloads,
    doubted,
    explained,
    unreadable_list,
)
from moot.lab.checks.review import Review
from moot.lab.checks.verdicts import NotApplicable, Outcome, Verdict, end_not_judged, took
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Observable
from moot.lab.model.world.rumours import Doubt

Count: TypeAlias = Annotated[int, Meta(ge=0)]
_POLLED: Final = frozenset({Observable.MEMBERS, Observable.VALUES})
_LIMITS: Final = ("within", "grace")
"""The bounds that are more lenient if they are longer."""


class Checker(Struct, kw_only=True, rename="kebab", forbid_unknown_fields=True):
    """Tests one property of a simulated or real run.

    The fields of a subclass are its bounds, such as a `Count` or `Seconds`, each with a default. None means no limit.
    Scenario files spell the class and its fields with hyphens, such as `left-stays-left` and `healthy-only`. Reports
    show the first paragraph of the subclass's docstring.
    """

    def needs(self) -> list[Observable]:
        """The observables that an agent must supply in order to be one of the `observers` that `judge` gets."""
        return []

    def judge(self, review: Review) -> Verdict:
        """Judge a run as if every change had been recorded at once. May raise NotApplicable."""
        raise NotImplementedError

    def verdict(self, review: Review) -> Verdict:
        """Judge a run by the agents that supply what this checker needs, and allow for the lab's own limits.

        A violation that polling, a stall or lost packets could explain is unknown. So is a success while a member
        list was unreadable.
        """
        try:
            observed = review.observed_by(self.needs())
            verdict = self.judge(observed)
        except NotApplicable as reason:
            return reason.verdict
        if verdict.outcome is Outcome.VIOLATED:
            verdict = self._beyond_doubt(observed, verdict)
        if Observable.MEMBERS in self.needs():
            if verdict and Doubt.NOISE in review.excusing and review.epochs.last.noise:
                verdict = end_not_judged(
                    "the end of the run could not be judged, because the network was still noisy"
                )
            verdict = doubted(verdict, unreadable_list(observed)).noting(describe_brief_gaps(observed))
        unobserved = set(review.observers).difference(observed.observers)
        if ignored := sum(not review.world.coverage[agent].sends_heartbeats for agent in unobserved):
            needs = " and ".join(need.noun for need in self.needs())
            verdict = verdict.noting(f"not judged: {count(ignored, 'member')} whose {needs} the lab cannot observe")
        if verdict.outcome is Outcome.HOLDS:
            verdict = verdict.noting(describe_overloads(review.serious_overloads))
        return verdict

    def _beyond_doubt(self, review: Review, violation: Verdict) -> Verdict:
        """Judge a run again in the program's favour, and return the violation only if it remains."""
        if review.overloads:
            review = review.also_excusing(Doubt.OVERLOAD)
            excused = self.judge(review)
            if excused.outcome is not Outcome.VIOLATED:
                return explained(violation, describe_overloads(review.overloads), excused.decided_at)
            violation = excused
        delays = {}
        serious = review.serious_overloads
        if stalls := [each for each in review.overloads if each not in serious]:
            delays[describe_overloads(stalls)] = sum(stall.seconds for stall in stalls)
        if review.polling and not _POLLED.isdisjoint(self.needs()):
            delays[f"the lab polls only every {took(review.polling)}"] = review.polling
            if all_in_gaps(review, violation.evidence):
                delays["a poll timed out"] = 2 * BRIEF_GAP
        limits = {name: seconds for name, seconds in self.durations().items() if name in _LIMITS}
        if not delays or not limits:
            return violation
        cause = max(delays, key=delays.__getitem__)
        slack = sum(delays.values())
        lenient = replace(self, **{name: seconds + slack for name, seconds in limits.items()}).judge(review)
        return violation if lenient.outcome is Outcome.VIOLATED else explained(violation, cause, lenient.decided_at)

    def slowdown(self, review: Review, pace: float) -> float:
        """How many times longer than usual a correct program of this pace may need in a run. It is at least 1."""
        return 1.0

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

"""Decides which checkers judge a run, and with which bounds.

A program's standing promises judge each of its runs. They are the checkers in `STANDING`, and the `[[expect]]` tables
of its recipe. A scenario's `[[expect]]` adds a checker, changes the bounds of a promise, or switches it off. Each
bound comes from the scenario, or else from the recipe, or else it is the checker's default at the program's pace.

A standing promise is lenient, because nobody has chosen it for the run; `Review.is_lenient` says what that excuses.
It also says nothing if its premise never lasted for its bound, as when nobody crashed. A recipe can make it strict.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from moot.lab.checks.registry import CHECKERS, checker_for
from moot.lab.checks.review import Review
from moot.lab.history.history import History
from moot.lab.history.records import Command, Waited
from moot.lab.language.scenario import Expect, Scenario, Wait

STANDING: Final = ("convergence", "detection", "accuracy", "resurrection", "quiet", "exits", "responsiveness")
ABOUT_STEPS: Final = ("reached", "commands")
"""These checkers judge a scenario's steps, and not what its program promises."""
IMPLICIT_CHECKS: Final = (*ABOUT_STEPS, *STANDING)
"""The checkers that can judge a run although neither its scenario nor a recipe names them."""


class Duty(NamedTuple):
    """A checker that judges a run. `expect` is as it was written, and `bounds` adds those of the recipe."""

    expect: Expect
    bounds: Mapping[str, object]


def duties(scenario: Scenario, promised: Sequence[Expect], review: Review) -> Iterator[Duty]:
    """Yield the scenario's expectations, and then the promises and the checks of steps that they do not replace."""
    source = review.history.source
    promised = [expect for expect in promised if expect.on in (None, source)]
    stated = [expect for expect in scenario.expects if expect.on in (None, source)]
    for expect in stated:
        if not (expect.off or (expect.lenient and is_switched_off(expect, promised))):
            own = next((each.bounds for each in promised if is_same_promise(each, expect)), {})
            yield Duty(expect, {**own, **expect.bounds})
    defaults = [Expect(check=check, lenient=True) for check in STANDING]
    standing = [*_not_replaced(defaults, promised, review), *promised]
    for expect in _not_replaced([*standing, *_about_steps(scenario, review.history)], stated, review):
        if not expect.off:
            yield Duty(expect, expect.bounds)


def is_switched_off(expect: Expect, promised: Sequence[Expect]) -> bool:
    """Whether a recipe says that its program does not make this promise."""
    return any(each.off and is_same_promise(each, expect) for each in promised)


def is_same_promise(one: Expect, other: Expect) -> bool:
    """Whether both name the same checker, and ask about the same value."""
    defaults = CHECKERS.get(one.check)
    return one.check == other.check and all(
        one.bounds.get(key, getattr(defaults, key, None)) == other.bounds.get(key, getattr(defaults, key, None))
        for key in ("name", "equals")
    )


def _not_replaced(promises: Sequence[Expect], expects: Sequence[Expect], review: Review) -> list[Expect]:
    return [promise for promise in promises if not any(_replaces(expect, promise, review) for expect in expects)]


def _replaces(expect: Expect, promise: Expect, review: Review) -> bool:
    """An expectation replaces a promise only if it applies to every member to which the promise does."""
    if not is_same_promise(promise, expect):
        return False
    if expect.off or expect.is_own:
        return True
    needed, needed_before = set(checker_for(expect).needs()), set(checker_for(promise).needs())
    supplies = (set(coverage.observables) for coverage in review.world.coverage.values())
    return all(needed <= supplied for supplied in supplies if needed_before <= supplied)


def _about_steps(scenario: Scenario, history: History) -> Iterator[Expect]:
    """Yield `reached` if the run has waited for a goal, and `commands` if a command has failed."""
    waits = history.of(Waited)  # a cluster that was operated by hand records no waits
    has_waited = bool(waits) and any(isinstance(step, Wait) for step in scenario.steps)
    if has_waited or any(not wait.reached for wait in waits):
        yield Expect(check="reached")
    if any(command.error and not command.is_excused for command in history.of(Command)):
        yield Expect(check="commands", bounds={"strict-only": True})

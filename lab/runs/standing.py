"""The standing promises of a program, by which every one of its runs is judged.

They are the checkers in `STANDING`, whose default bounds the program's pace stretches, and the `[[expect]]` tables of
its recipe. A scenario's `[[expect]]` adds a checker, changes the bounds of a promise, or switches it off.

A standing promise is more lenient than an `[[expect]]`, because nobody has chosen it for the run. It says nothing if
its premise never lasted for its bound, as when nobody crashed. It promises nothing about views or values while the
network is noisy. And it has the options in `STANDING`.
"""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from moot.gossip.config import LAN, PROFILES, SerfConfig
from moot.lab.checks.registry import CHECKERS
from moot.lab.checks.review import Review
from moot.lab.model.abilities import abilities_of
from moot.lab.model.scenario import TIME_DIGITS, Expect, Scenario
from moot.lab.model.walk import final_roster
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.runs.scenario_file import expects_of

STANDING: Final[Mapping[str, Mapping[str, object]]] = {
    "convergence": {"excuse-splits": True},
    "detection": {},
    "accuracy": {},
    "resurrection": {},
    "quiet": {},
    "exits": {"clones": True, "twins": True},
}
"""The checkers that judge every run, and their options while no scenario names them."""


class Duty(NamedTuple):
    """A checker that judges a run. `expect` is as it was written, and `bounds` adds the program's own."""

    expect: Expect
    bounds: Mapping[str, object]
    is_standing: bool


def recipes_of(scenario: Scenario) -> list[str]:
    """The recipes that a scenario's members run, including members that its steps add."""
    programs = dict.fromkeys(agent.program for agent in final_roster(scenario).agents.values() if agent.is_member)
    return [program for program in programs if abilities_of(program).has_recipe]


def promised_by_recipes(scenario: Scenario, *, import_checkers: bool = False) -> list[Expect]:
    """The `[[expect]]` tables of a scenario's recipes. `import_checkers` runs the user's code. Raises ConfigError."""
    recipes = map(load_recipe, recipes_of(scenario))
    return [expect for recipe in recipes for expect in expects_of(recipe, import_checkers=import_checkers)]


def duties(scenario: Scenario, promised: list[Expect], review: Review) -> Iterator[Duty]:
    """Yield the scenario's expectations, and then the standing promises that they do not replace."""
    source = review.history.source
    stated = [expect for expect in scenario.expects if expect.on in (None, source)]
    promised = [expect for expect in promised if expect.on in (None, source)]
    bounds = {check: _default_bounds(check, scenario, review) for check in STANDING}
    standing = [Expect(check=check) for check in STANDING if not _names(promised, check)] + promised
    for expect in stated:
        own = next((each.bounds for each in promised if _is_same_promise(each, expect)), {})
        if not expect.off:
            yield Duty(expect, {**bounds.get(expect.check, {}), **own, **expect.bounds}, is_standing=expect.lenient)
    for expect in standing:
        if not (expect.off or any(_is_same_promise(expect, each) for each in stated)):
            options = STANDING.get(expect.check, {})
            yield Duty(expect, {**bounds.get(expect.check, {}), **options, **expect.bounds}, is_standing=True)


def _names(expects: list[Expect], check: str) -> bool:
    return any(expect.check == check for expect in expects)


def _is_same_promise(promise: Expect, stated: Expect) -> bool:
    """Whether both name the same checker, and ask about the same value."""
    if promise.check != stated.check:
        return False
    defaults = CHECKERS[promise.check]() if promise.check in CHECKERS else None
    return all(
        promise.bounds.get(key, getattr(defaults, key, None)) == stated.bounds.get(key, getattr(defaults, key, None))
        for key in ("name", "equals")
    )


def _default_bounds(check: str, scenario: Scenario, review: Review) -> dict[str, object]:
    checker, pace = CHECKERS[check](), _pace(scenario, review)
    factor = pace * checker.slowdown(review, pace)
    return {name: round(seconds * factor, TIME_DIGITS) for name, seconds in checker.durations().items()}


def _pace(scenario: Scenario, review: Review) -> float:
    """That of the slowest program. For moot and Serf, it follows from the time that a suspicion lasts."""
    cluster = scenario.cluster
    if all(group.abilities.has_recipe for group in cluster.groups):
        return review.world.pace
    swim, _ = cluster.apply_settings(PROFILES[cluster.profile], SerfConfig())
    return max(
        review.world.pace, swim.probe_interval * swim.suspicion_mult / (LAN.probe_interval * LAN.suspicion_mult)
    )

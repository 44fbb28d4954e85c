"""Finds the recipes of a scenario, and reads their checks."""

from msgspec.structs import replace

from moot.lab.checks.selection import IMPLICIT_CHECKS
from moot.lab.language.program_kinds import kind_of_program
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.language.walk import final_roster
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.runs.scenario_file import expects_of


def recipes_of(scenario: Scenario) -> list[str]:
    """The recipes that a scenario's members run, including members that its steps add."""
    programs = dict.fromkeys(agent.program for agent in final_roster(scenario).agents.values() if agent.is_member)
    return [program for program in programs if kind_of_program(program).has_recipe]


def checks_of_recipes(scenario: Scenario, *, import_checkers: bool = False) -> list[Expect]:
    """The `[[expect]]` tables of a scenario's recipes. A table that several recipes have is listed once.

    `import_checkers` runs the user's code. Raises ConfigError.
    """
    checks: list[Expect] = []
    for recipe in map(load_recipe, recipes_of(scenario)):
        checks += [each for each in expects_of(recipe, import_checkers=import_checkers) if each not in checks]
    return checks


def with_only(scenario: Scenario, *expects: Expect) -> Scenario:
    """A copy with these checks, in which all default checks are switched off. Raises ConfigError."""
    defaults = [*(Expect(check=check) for check in IMPLICIT_CHECKS), *checks_of_recipes(scenario)]
    return replace(scenario, expects=(*expects, *(replace(each, off=True, backend=None) for each in defaults)))


def without_unused_settings(scenario: Scenario) -> Scenario:
    """Drop the protocol settings of a cluster whose members all have recipes, on which settings have no effect."""
    if set(scenario.cluster.programs).issubset(recipes_of(scenario)):
        return replace(scenario, cluster=replace(scenario.cluster, settings={}))
    return scenario

"""Finds out which scenarios apply to a program, without running them."""

from collections.abc import Sequence

from moot.lab.cluster.client import Cluster
from moot.lab.cluster.discovery import Purpose
from moot.lab.language.errors import ClusterError, Unsupported
from moot.lab.language.program_kinds import kind_of_program
from moot.lab.language.scenario import Scenario
from moot.lab.language.spec import build_spec
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.requirements import check_recipe
from moot.lab.runs.library import for_program
from moot.lab.runs.nemesis import expand_random_steps
from moot.lab.runs.recipes import recipes_of


def skip_reasons(scenarios: Sequence[Scenario], program: str) -> list[str]:
    """For each scenario, why a run on this program would be skipped, or an empty string. Raises MootError.

    Unless the program speaks memberlist, a few members run for a moment, so that their sockets show the transports.
    """
    size, *_ = possible_sizes(program, least=2)
    spec = build_spec(size=size, program=program)
    with Cluster.start(spec, "lab", Purpose.EXPERIMENT, numbered=True) as cluster:
        if kind_of_program(program).has_recipe and not load_recipe(program).speaks_memberlist:
            cluster.start_agents()
            if (
                cluster.wait(spec.formed, spec.start_timeout * load_recipe(program).time_factor, starting=True)
                is None
            ):
                obstacles = "; ".join(map(str, cluster.obstacles(spec.formed)))
                raise ClusterError(f"{size} members did not find each other: {obstacles}")
        return [_skip_reason(for_program(scenario, program, built_in=True), cluster) for scenario in scenarios]


def possible_sizes(program: str, least: int) -> list[int]:
    """The three smallest sizes from `least` on that a program's pool can have, or else its largest one."""
    if not kind_of_program(program).has_recipe:
        return list(range(least, least + 3))
    recipe = load_recipe(program)
    first = max(least, recipe.size_min)
    sizes = sorted(recipe.sizes) or range(first, first + 3)
    return [size for size in sizes if size >= first][:3] or [max(sizes)]


def _skip_reason(scenario: Scenario, cluster: Cluster) -> str:
    try:
        scenario.cluster.check_for_processes()
        for recipe in recipes_of(scenario):
            check_recipe(load_recipe(recipe), scenario.cluster)
        cluster.check_scenario(expand_random_steps(scenario, seed=1))
    except Unsupported as error:
        return str(error)
    return ""

"""Creates the `Program` that a group names."""

from collections.abc import Callable
from dataclasses import dataclass, field

from moot.lab.interpreter.backend import Scheduler
from moot.lab.language.spec import ClusterSpec, Group, Role
from moot.lab.network.network import Network
from moot.lab.programs.files import ClusterFiles
from moot.lab.programs.moot.program import MootProgram
from moot.lab.programs.program import Program
from moot.lab.programs.recipe.agents import RecipeAgents, Supervision
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.model import Recipe
from moot.lab.programs.recipe.program import RecipeProgram
from moot.lab.programs.recipe.requirements import check_recipe, check_together, recipe_for
from moot.lab.programs.serf.program import SerfProgram


@dataclass(kw_only=True)
class ProgramLoader:
    """Loads each program of a cluster once for each role. The fields are the arguments of the programs."""

    spec: ClusterSpec
    files: ClusterFiles
    network: Network
    scheduler: Scheduler
    supervisor: Callable[[], Supervision]
    token: str
    speed: float
    measure_http: bool
    _loaded: dict[tuple[str, Role], Program] = field(default_factory=dict, init=False)
    _recipes: list[Recipe] = field(default_factory=list, init=False)

    def program_of(self, group: Group) -> Program:
        """Raises ConfigError if the program is unusable, or must not share a cluster with an earlier one."""
        key = group.program, group.role
        if key not in self._loaded:
            check_together([group.program], self._recipes)
            self._loaded[key] = self._load(*key)
        return self._loaded[key]

    def _load(self, name: str, role: Role) -> Program:
        spec, files, network = self.spec, self.files, self.network
        if name in ("moot", "client"):
            return MootProgram(spec, files, network, token=self.token, measure_http=self.measure_http)
        if name == "serf":
            return SerfProgram(spec, files, network, self.scheduler, token=self.token, speed=self.speed)
        recipe = load_recipe(name)
        check_together([program for program, _ in self._loaded], [recipe])
        check_recipe(recipe_for(recipe, role), spec)
        self._recipes.append(recipe)
        agents = RecipeAgents(
            recipe=recipe_for(recipe, role),
            spec=spec,
            files=files,
            network=network,
            scheduler=self.scheduler,
            supervisor=self.supervisor,
            speed=self.speed,
        )
        return RecipeProgram(recipe, agents, role)

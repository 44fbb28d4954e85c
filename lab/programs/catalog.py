"""One record for each program, with what the lab can say about it without starting a member. All calls block."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NoReturn, Protocol

from moot import __version__
from moot.common.errors import ConfigError
from moot.lab.language.spec import ClusterSpec, Group, Role
from moot.lab.programs.builds import Executable, build_of
from moot.lab.programs.known_findings import KNOWN_OF_ANY_RECIPE, KNOWN_OF_SERF, KnownFindings
from moot.lab.programs.moot.group_file import MootFile
from moot.lab.programs.published import PublishedProblem
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.group_file import RecipeFile, user_config
from moot.lab.programs.recipe.model import Recipe
from moot.lab.programs.recipe.own_commands import MEMBERS, command_templates
from moot.lab.programs.recipe.requirements import executable_of, recipe_for
from moot.lab.programs.recipe.variables import fill
from moot.lab.programs.serf.group_file import SerfFile
from moot.lab.programs.serf.program import serf_path


class GroupFile(Protocol):
    """A group's configuration file or directory, as its program reads it."""

    @property
    def location(self) -> Mapping[str, str]:
        """The `region` and the `datacenter`, as far as the file sets them."""

    def warnings(self, spec: ClusterSpec, group: Group) -> list[str]:
        """Name the settings that will have no effect. Raises ConfigError if the members could not start."""


@dataclass(frozen=True, kw_only=True)
class ProgramFacts:
    """The functions look at this machine, and raise ConfigError if the program or a file is missing."""

    find_executable: Callable[[str | None], str]
    """The path of the file that members run. The argument is their group's `binary`."""
    describe_executable: Callable[[str | None], Executable]
    """Like `find_executable`, but also asks for the version, and works for every program."""
    read_config: Callable[[ClusterSpec, str], GroupFile | None]
    """Read the user's configuration at a path. Returns None if the program gets it unread."""
    own_commands: Mapping[str, str] = field(default_factory=dict)
    """How the program's users list the MEMBERS and carry out each operation, without moot. These are templates."""
    statuses: Mapping[str, str] = field(default_factory=dict)
    """The meaning of the program's own words or numbers in a member list."""
    known_findings: KnownFindings = field(default_factory=dict)
    published_problems: Sequence[PublishedProblem] = ()


def look_up(program: str, role: Role = "server") -> ProgramFacts:
    """`program` is a name, or the path of a recipe. Raises ConfigError if the recipe cannot be loaded."""
    return _WITHOUT_RECIPE.get(program) or _from_recipe(recipe_for(load_recipe(program), role))


def own_command(group: Group, name: str, variables: Mapping[str, str]) -> str:
    """One of a program's `own_commands`, or an empty text. Variables without a value stay as they are."""
    try:
        templates = look_up(group.program, group.role).own_commands
    except ConfigError:  # the recipe of a saved run may be gone
        return ""
    return fill(templates.get(name, ""), dict(variables)).strip()


def _from_recipe(recipe: Recipe) -> ProgramFacts:
    def find_executable(binary: str | None) -> str:
        executable = executable_of(recipe, binary)
        if executable is None:
            raise ConfigError(f"{recipe.file}: command: its first word depends on the member")
        return executable

    def read_config(_spec: ClusterSpec, path: str) -> GroupFile | None:
        config = user_config(recipe, path)
        return None if config is None else RecipeFile(recipe, config)

    return ProgramFacts(
        find_executable=find_executable,
        describe_executable=lambda binary: _describe(
            recipe.name, executable_of(recipe, binary), recipe.version_argument
        ),
        read_config=read_config,
        own_commands=command_templates(recipe),
        statuses=recipe.members.statuses if recipe.members else {},
        known_findings=KNOWN_OF_SERF if recipe.speaks_serf else KNOWN_OF_ANY_RECIPE,
        published_problems=list(recipe.issue_links.values()),
    )


def _describe(program: str, path: str | None, version_argument: str) -> Executable:
    if path is None:
        return Executable(program)
    build = build_of(path, version_argument)
    return Executable(program, build.version if build else "", path)


def _no_executable(_binary: str | None) -> NoReturn:
    raise ConfigError("moot's agents are forked from the supervisor; use --sim, or choose another --program")


_MOOT: Final = ProgramFacts(
    find_executable=_no_executable,
    describe_executable=lambda _binary: Executable("moot", __version__),
    read_config=lambda _spec, path: MootFile(path),
)
_SERF: Final = ProgramFacts(
    find_executable=serf_path,
    describe_executable=lambda binary: _describe("serf", serf_path(binary), "version"),
    read_config=SerfFile,
    own_commands={
        MEMBERS: "serf members",
        "join": "serf join $target",
        "leave": "serf leave",
        "force-leave": "serf force-leave $member",
        "prune": "serf force-leave -prune $member",
        "tag": "serf tags $options",
        "event": "serf event $event $payload",
    },
    known_findings=KNOWN_OF_SERF,
    published_problems=(
        PublishedProblem(
            scenario="snapshot-in-outage",
            check="convergence",
            symptom="running-as-unlisted",
            link="https://github.com/hashicorp/serf/issues/333",
        ),
        PublishedProblem(
            scenario="missed-return",
            check="convergence",
            symptom="running-as-leaving",
            link="https://github.com/hashicorp/serf/issues/662",
        ),
    ),
)
_WITHOUT_RECIPE: Final = {"moot": _MOOT, "client": _MOOT, "serf": _SERF}
"""`client` is moot's agent in client mode."""

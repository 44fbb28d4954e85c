"""The scenarios and the programs to run, and what each run costs."""

import hashlib
import re
import shutil
import subprocess
import tomllib
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.language.scenario import Scenario
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.runs import library
from moot.lab.runs.play import total_wait
from moot.lab.runs.scenario_file import dump

ROOT: Final = Path(__file__).parents[2]
SCENARIOS: Final = (
    "dark-host",
    "servers-return",
    "snapshot-in-outage",
    "replaced-pod",
    "reused-address",
    "leave-twice",
    "prune-live-ghost",
    "zombie-after-prune",
)


@dataclass(frozen=True)
class Program:
    """A program under test. `name` is the value for `--program`. One of the `version_commands` must be installed.

    `cores_per_member` is the measured CPU use of a member, with its share of the supervisor and the switch.
    """

    name: str
    title: str
    cores_per_member: float
    version_commands: tuple[str, ...]

    @property
    def recipe_file(self) -> Path | None:
        return None if self.name in ("moot", "serf") else load_recipe(self.name).file


_CONSUL: Final = Program("consul", "Consul", 0.016, ("consul version",))
_NOMAD: Final = Program("nomad", "Nomad", 0.025, ("nomad version",))
_SERF: Final = Program("serf", "Serf", 0.009, ("serf version",))
PROGRAMS: Final = (
    Program("moot", "moot", 0.009, ("moot --version",)),
    _SERF,
    _NOMAD,
    _CONSUL,
    Program("alertmanager", "Alertmanager", 0.009, ("alertmanager --version", "prometheus-alertmanager --version")),
)
_VALKEY: Final = Program("valkey", "Valkey", 0.04, ("valkey-server --version",))
_NATS: Final = Program(
    str(ROOT / "examples/nats/nats.toml"), "NATS", 0.009, ("nats-server --version", "/usr/sbin/nats-server --version")
)
EXAMPLES: Final = {
    "examples/serf/leaving-after-rejoin.toml": _SERF,
    "examples/serf/leaving-after-force-leave.toml": _SERF,
    "examples/serf/prune-after-leave.toml": _SERF,
    "examples/serf/alone-after-restart.toml": _SERF,
    "examples/serf/versions-after-restart.toml": _SERF,
    "examples/serf/tags-after-restart.toml": _SERF,
    "examples/nomad/prune-after-cleanup.toml": _NOMAD,
    "examples/consul/leaving-after-move.toml": _CONSUL,
    "examples/consul/leaving-after-pause.toml": _CONSUL,
    "examples/valkey/forgotten-node.toml": _VALKEY,
    "examples/valkey/all-move.toml": _VALKEY,
    "examples/nats/lost-route.toml": _NATS,
}
"""The scenario files that were written for one program."""


@dataclass(frozen=True)
class Job:
    """One run of a scenario, whose times have been stretched for its program. `number` counts from 1."""

    scenario: Scenario
    program: Program
    version: str
    number: int
    folder: Path
    """The folder for the run's report. Its name changes with the scenario, the recipe and the program's version."""
    file: str = ""
    """The scenario's path below `ROOT`, unless it is built in."""

    def __str__(self) -> str:
        return f"{self.scenario.name} on {self.program.title}, run {self.number}"

    @property
    def arguments(self) -> list[str]:
        """The arguments of the `moot` command that performs this run."""
        if self.file:
            return ["lab", "run", self.file]
        # All other programs run in namespaces by default.
        options = ["--network", "namespaces"] if self.program.name == "moot" else ["--program", self.program.name]
        return ["lab", "run", self.scenario.name, *options]

    @property
    def cores(self) -> float:
        return self.scenario.cluster.size * self.program.cores_per_member

    @cached_property
    def seconds(self) -> float:
        """How long the steps take if all waits time out."""
        scenario = self.scenario
        return sum(step.delay for step in scenario.steps) + total_wait(scenario) + scenario.settle


def plan(scenario: Scenario, program: Program, version: str, runs: int, results: Path) -> list[Job]:
    """The runs of a built-in scenario on a program. Their folders are below `results`."""
    adapted = library.for_program(scenario, program.name, built_in=True)
    folder = results / _folder_name(adapted, dump(_without_remarks(adapted)), program, version)
    return [Job(adapted, program, version, number, folder / str(number)) for number in range(1, runs + 1)]


def plan_example(file: str, version: str, runs: int, results: Path) -> list[Job]:
    """Like `plan`, for one of the `EXAMPLES`."""
    program = EXAMPLES[file]
    scenario = library.scenario(str(ROOT / file))
    folder = results / _folder_name(scenario, repr(tomllib.loads((ROOT / file).read_text())), program, version)
    return [Job(scenario, program, version, number, folder / str(number), file) for number in range(1, runs + 1)]


def _folder_name(scenario: Scenario, steps: str, program: Program, version: str) -> str:
    key = hashlib.sha256()
    for text in (steps, version, *_definition(program)):
        key.update(text.encode())
    return f"{scenario.name}-{program.title.lower()}-{key.hexdigest()[:10]}"


def _without_remarks(scenario: Scenario) -> Scenario:
    """A copy without the parts that cannot change a verdict."""
    return replace(scenario, description="", references=())


def _definition(program: Program) -> list[str]:
    """The texts in this repository that define a program's behaviour."""
    if program.name == "moot":  # its version number stays the same between releases
        packages = ("agent", "gossip", "src/moot/common")
        files = sorted(file for package in packages for file in (ROOT / package).rglob("*.py"))
        return [file.read_text() for file in files]
    if program.recipe_file is None:
        return []
    return [repr(tomllib.loads(program.recipe_file.read_text()))]  # without the comments


def version_of(program: Program) -> str:
    """The installed version, such as `1.7.3`. Raises ConfigError if the program is missing."""
    for command in program.version_commands:
        name, *arguments = command.split()
        if executable := shutil.which(name):
            # Debian's serf 0.9.4 calls itself 0.8.2-dev, so the package's version takes precedence.
            text = _debian_version(executable) or _output(executable, *arguments)
            if found := re.search(r"\d+\.\d+\.\d+", text):
                return found[0]
            raise ConfigError(f"`{command}` printed no version: {text[:200]!r}")
    raise ConfigError(f"{program.title} is not on PATH; .ci/run shows how to install it")


def _debian_version(executable: str) -> str:
    """The version of the Debian package that owns a file, or an empty string."""
    if not shutil.which("dpkg-query"):
        return ""
    package = _output("dpkg-query", "--search", str(Path(executable).resolve())).partition(":")[0]
    return _output("dpkg-query", "--show", "--showformat=${Version}", package) if package else ""


def _output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False).stdout

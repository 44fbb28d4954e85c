"""Fuzzers for everything that moot reads from a network or a file. See CONTRIBUTING.md."""

from importlib import import_module
from pathlib import Path
from typing import Final, Protocol, cast

from tests.fuzz.mutations import Mutation

FOUND: Final = Path(__file__).parent / "found"
"""Holds a folder for each target, with inputs that once made it fail."""
NAMES: Final = sorted(path.stem for path in (Path(__file__).parent / "targets").glob("[!_]*.py"))


class Target(Protocol):
    """A module in `targets`."""

    MUTATIONS: tuple[Mutation, ...]
    """Changes that suit the format of the input."""

    def seeds(self) -> list[bytes]:
        """Inputs to start from."""

    def check(self, data: bytes, /) -> None:
        """Pass an input to moot. Any exception is a finding."""


def load_target(name: str) -> Target:
    return cast(Target, import_module(f"tests.fuzz.targets.{name}"))


def findings(name: str) -> list[Path]:
    return sorted((FOUND / name).glob("[!.]*"))

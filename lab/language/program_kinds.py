"""What the lab must know of a program before it has loaded it. Other code asks here, and compares no names."""

from collections.abc import Mapping
from typing import Final, NamedTuple


class ProgramKind(NamedTuple):
    """The defaults describe a program with a recipe, which has all further details."""

    has_recipe: bool = True
    """Otherwise it is a Serf agent: it gets the cluster's pool, profile and keys, and the simulator can run it."""
    is_native: bool = False
    """Whether it runs moot's engine. It then applies faults itself, can start from a list, and has moot's API."""
    has_labels: bool = True
    """Whether it can run in a cluster with a gossip label, as every nomad pool has."""
    has_serf_rpc: bool = False


WITHOUT_RECIPE: Final[Mapping[str, ProgramKind]] = {
    "moot": ProgramKind(has_recipe=False, is_native=True),
    "serf": ProgramKind(has_recipe=False, has_labels=False, has_serf_rpc=True),
}


def kind_of_program(program: str) -> ProgramKind:
    """`program` is a name, or the path of a recipe."""
    return WITHOUT_RECIPE.get(program, ProgramKind())

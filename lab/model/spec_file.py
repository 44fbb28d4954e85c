"""The `[cluster]` table, which is the same in cluster files, in scenarios and in the arguments of test fixtures.

```toml
[cluster]
profile = "lan"

[[cluster.group]]        # members eu-1 to eu-3
name = "eu"
size = 3
region = "eu"
config = "eu.hcl"

[[cluster.group]]
name = "ring"
size = 2
program = "ring.toml"    # relative to this file
```
"""

from pathlib import Path

from msgspec.structs import replace

from moot.lab.model.operations import Add, Operation
from moot.lab.model.selectors import format_selector, parse_selector
from moot.lab.model.spec import SETTING_TYPES, ClusterSpec, Group, default_pool, default_profile, is_recipe_file
from moot.lab.model.tables import Mistake, TomlValue, each, parsed, read_file, read_strings, table_of

SHORT_FORM = ("size", "program", "region", "datacenter", "config", "serf")
"""The keys that describe the members of a cluster without groups."""


def load_cluster(text: str, path: str) -> ClusterSpec:
    """Parse the `[cluster]` table of a cluster file or a scenario. Raises ConfigError.

    A cluster file has the same default pool and profile as the command line. A scenario keeps its own.
    """

    def read(file: TomlValue) -> ClusterSpec:
        tables = file.table()
        if "cluster" not in tables:
            raise Mistake((), "needs a [cluster] table")
        spec = read_cluster(tables["cluster"], Path(path).parent)
        if "step" in tables:
            return spec
        given = tables["cluster"].table()
        if "pool" not in given:
            spec = replace(spec, pool=default_pool(spec.programs))
        if "profile" not in given:
            spec = replace(spec, profile=default_profile(spec.size))
        return spec

    return read_file(text, path, read)


def read_cluster(table: TomlValue, folder: Path) -> ClusterSpec:
    """Read a `[cluster]` table, whose paths are relative to `folder`. Raises Mistake."""
    keys = table.table()
    for key in SHORT_FORM:
        if key in keys and "group" in keys:
            raise Mistake(keys[key].place, "cannot be combined with groups; each group has its own")
    read_program = parsed(lambda program: locate_program(program, folder))
    read_config = parsed(lambda path: str((folder / path).absolute()))
    return table.struct(
        ClusterSpec,
        program=read_program,
        config=read_config,
        group=each(lambda group: group.struct(Group, program=read_program, config=read_config)),
        keys=read_strings,
        islands=each(parsed(parse_selector)),
        labels=read_strings,
        settings=lambda settings: settings.typed_table(SETTING_TYPES),
    )


def locate_program(program: str, folder: Path = Path()) -> str:
    """Make the path of a recipe absolute. The name of a program stays as it is."""
    return str((folder / program).absolute()) if is_recipe_file(program) else program


def locate_recipe(operation: Operation, folder: Path = Path()) -> Operation:
    """Make the paths in `add 1 ring.toml config ring.conf` absolute; the supervisor has another working directory."""
    if not isinstance(operation, Add):
        return operation
    if operation.program is not None:
        operation = replace(operation, program=locate_program(operation.program, folder))
    if operation.config is not None:
        operation = replace(operation, config=str((folder / operation.config).absolute()))
    return operation


def cluster_table(spec: ClusterSpec) -> dict[str, object]:
    """The inverse of `read_cluster`. Keys with default values are omitted."""
    table = table_of(spec)
    if spec.islands:
        table["islands"] = [format_selector(island) for island in spec.islands]
    if spec.groups:
        table.pop("size", None)
        table["group"] = [table_of(group) for group in spec.groups]
    return table

"""Tells apart the executables that members run, as during a rolling upgrade."""

from collections import Counter
from collections.abc import Iterable

from msgspec import Struct


class Build(Struct, frozen=True):
    """`version` is empty if the program does not tell. `digest` is the beginning of the executable's SHA-256."""

    version: str
    digest: str


def build_labels(builds: Iterable[Build]) -> dict[Build, str]:
    """A label for each build of one program, such as `1.11.3`. It has the digest only if the version is ambiguous."""
    distinct = list(dict.fromkeys(builds))
    counts = Counter(build.version for build in distinct)
    return {
        build: build.version if counts[build.version] == 1 else f"{build.version} (build {build.digest})".strip()
        for build in distinct
    }

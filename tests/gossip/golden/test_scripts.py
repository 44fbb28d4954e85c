"""The golden scripts in tests/gossip/golden/swim and tests/gossip/golden/serf.

A script consists of blocks. A block has commands, a line `---`, and the expected output. After an intended change,
`pytest --rewrite` replaces the output; review the difference.
"""

from pathlib import Path

import pytest

from tests.support.scripts import SwimScript
from tests.support.serf_scripts import SerfScript

SCRIPTS = [path for layer in ("swim", "serf") for path in sorted((Path(__file__).parent / layer).glob("*.txt"))]


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_script(path: Path, request: pytest.FixtureRequest) -> None:
    script = SwimScript() if path.parent.name == "swim" else SerfScript()
    lines = []
    for block in path.read_text().strip("\n").split("\n\n"):
        commands = block.split("\n---")[0].splitlines()
        output = [line for command in commands if not command.startswith("#") for line in script.run(command)]
        lines += [*commands, "---", *output, ""]
    if request.config.getoption("--rewrite"):
        path.write_text("\n".join(lines))
    assert "\n".join(lines) == path.read_text()

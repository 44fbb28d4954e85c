"""The programs in docs/reference/http-api.md run unchanged."""

import os
import subprocess
import sys

import pytest

from tests.conftest import python_examples
from tests.http.clients.conftest import Federation
from tests.support.processes import TIMEOUT


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.parametrize("program", python_examples("docs/reference/http-api.md"), ids=["python-nomad", "nomadpy"])
def test_an_example_runs_and_finds_the_pool(federation: Federation, program: str) -> None:
    environment = os.environ | {"NOMAD_ADDR": federation.g1.url}
    command = [sys.executable, "-c", program]
    done = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=TIMEOUT)
    assert (done.returncode, done.stderr) == (0, "")
    assert [line.split()[:2] for line in done.stdout.splitlines()[:3]] == [
        ["e1.europe", "alive"],
        ["g1.global", "alive"],
        ["g2.global", "alive"],
    ]

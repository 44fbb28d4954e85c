"""docs/reference/http-api.md lists all endpoints, each with an example that works."""

import contextlib
import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from moot.http.routes import build_app
from tests.conftest import require_tool
from tests.http.fakes import dev_agent
from tests.http.test_contract import paths
from tests.support.agents import OTHER_KEY, Pool

PAGE = (Path(__file__).parents[2] / "docs" / "reference" / "http-api.md").read_text()
ENDPOINT = re.compile(r"(?:^\||`,) `(GET|PUT) (/[^`]+)(?=`)", re.MULTILINE)
EXAMPLE = re.compile(r'^\$ (curl -sN? (?:-X (PUT) )?"\$A(/[\w/-]+).*)\n((?:(?!\$ |```).*\n)*)', re.MULTILINE)
"""A command, its method unless that is GET, its path, and the response that the page shows."""


def test_all_endpoints_are_listed_and_have_an_example() -> None:
    listed = set(ENDPOINT.findall(PAGE))
    assert {path for _, path in listed} == set(build_app(dev_agent()).routes)
    assert {(method or "GET", path) for _, method, path, _ in EXAMPLE.findall(PAGE)} == listed - {("GET", "/ui/")}


def values_of(text: str) -> list[object]:
    """The JSON values in a text, without the last one if it is not complete."""
    values, text = [], text.replace("\n", "")
    with contextlib.suppress(json.JSONDecodeError):
        while text:
            value, end = json.JSONDecoder().raw_decode(text)
            values.append(value)
            text = text[end:]
    return values


@pytest.mark.slow
@pytest.mark.live
def test_the_examples_work() -> None:
    require_tool("curl", "Debian's package curl")
    with Pool() as pool:
        url = pool.start(
            "moot-1", 1, "--server", "--client", "--servers", pool.net.host(1), "--encrypt", OTHER_KEY
        ).url
        for number in (2, 3):
            pool.start(f"moot-{number}", number, "--encrypt", OTHER_KEY)
        pool.join()
        examples = EXAMPLE.findall(PAGE.replace("127.77.0.", pool.net.prefix))
        examples.sort(key=lambda example: "/v1/moot/leave" in example[0])  # ends the agent
        for command, method, _, documented in examples:
            endless = "-sN" in command and not method
            limited = f"{command} --max-time {2 if endless else 60} -w ' %{{http_code}}'"
            variables = {**os.environ, "A": url}
            done = subprocess.run(["sh", "-c", limited], env=variables, capture_output=True, text=True, check=False)
            body, _, status = done.stdout.rpartition(" ")
            assert (status, done.returncode) == ("200", 28 if endless else 0), (command, done)
            assert bool(body) == bool(documented), (command, body)
            for sample in values_of(documented):
                missing = [paths(sample) - paths(value) for value in values_of(body)]
                assert set() in missing, (command, missing)

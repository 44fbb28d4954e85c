"""The image, with the variables of the compose file or the StatefulSet, gives a well-configured agent.

`make validate` checks the two files against the schemas of Compose and Kubernetes.
"""

import json
import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from moot.agent.config.files import load
from moot.agent.config.keys import VARIABLES
from moot.cli.agent import agent as agent_command
from moot.http.routes import build_app
from tests.http.fakes import dev_agent

DEPLOY = Path(__file__).parents[2] / "deploy"
CONTAINERFILE = (DEPLOY / "container" / "Containerfile").read_text()
SECRET = "cGVlbGVkIG9yYW5nZXMhIQ=="
"""Stands in for each value that the files take from elsewhere."""


def pod_container() -> dict[str, Any]:
    _, stateful_set = yaml.safe_load_all((DEPLOY / "kubernetes" / "moot.yaml").read_text())
    container: dict[str, Any] = stateful_set["spec"]["template"]["spec"]["containers"][0]
    return container


def kubernetes_variables() -> dict[str, str]:
    return {variable["name"]: variable.get("value", SECRET) for variable in pod_container()["env"]}


def compose_variables() -> dict[str, str]:
    service = yaml.safe_load((DEPLOY / "container" / "compose.yaml").read_text())["services"]["moot-1"]
    return {name: SECRET if value.startswith("${") else value for name, value in service["environment"].items()}


def test_the_image_starts_an_agent_that_leaves_and_rejoins() -> None:
    (command,) = re.findall(r"^CMD (.*)$", CONTAINERFILE, re.MULTILINE)
    name, *arguments = json.loads(command)
    assert name == agent_command.name
    assert {"--leave-on-terminate", "--rejoin"} <= set(arguments)
    agent_command.make_context(name, arguments)  # raises UsageError for an unknown option


@pytest.mark.parametrize("variables", [compose_variables(), kubernetes_variables()], ids=["compose", "kubernetes"])
def test_the_agents_get_a_key_a_token_a_label_and_peers(variables: dict[str, str]) -> None:
    assert variables.keys() <= VARIABLES.keys()
    config = load(environment=variables)
    assert config.server.encrypt
    assert config.moot.token
    assert config.moot.label != load().moot.label
    assert config.server.retry_join


@pytest.mark.parametrize("probe", ["readinessProbe", "livenessProbe"])
def test_the_probes_need_no_token(probe: str) -> None:
    route = build_app(dev_agent()).routes[pod_container()[probe]["httpGet"]["path"]]
    assert not route.needs_token

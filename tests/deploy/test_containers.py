"""The image, with the variables of the compose file, gives a well-configured agent.

`make validate` checks that file against the schema of Compose.
"""

import json
import re
from pathlib import Path

import yaml

from moot.agent.config.keys import VARIABLES
from moot.agent.config.loading import load
from moot.cli.agent import agent as agent_command

DEPLOY = Path(__file__).parents[2] / "deploy"
CONTAINERFILE = (DEPLOY / "container" / "Containerfile").read_text()
SECRET = "cGVlbGVkIG9yYW5nZXMhIQ=="
"""Stands in for each value that the compose file takes from elsewhere."""


def compose_variables() -> dict[str, str]:
    service = yaml.safe_load((DEPLOY / "container" / "compose.yaml").read_text())["services"]["moot-1"]
    return {name: SECRET if value.startswith("${") else value for name, value in service["environment"].items()}


def test_the_image_starts_an_agent_that_leaves_and_rejoins() -> None:
    (command,) = re.findall(r"^CMD (.*)$", CONTAINERFILE, re.MULTILINE)
    name, *arguments = json.loads(command)
    assert name == agent_command.name
    assert {"--leave-on-terminate", "--rejoin"} <= set(arguments)
    agent_command.make_context(name, arguments)  # raises UsageError for an unknown option


def test_the_agents_get_a_key_a_token_a_label_and_peers() -> None:
    variables = compose_variables()
    assert variables.keys() <= VARIABLES.keys()
    config = load(environment=variables)
    assert config.server.encrypt
    assert config.moot.token
    assert config.moot.label != load().moot.label
    assert config.server.retry_join

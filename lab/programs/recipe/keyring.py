"""Observes and changes the gossip keys of a recipe's agent.

The keys are read from the agent's own file. An API such as Nomad's only counts the members that have each key.
"""

import time
from base64 import b64encode
from contextlib import closing
from pathlib import Path

import trio

from moot.lab.cluster.status import ClusterAgent
from moot.lab.history.observer import Observer
from moot.lab.history.records import SAMPLE_INTERVAL
from moot.lab.language.errors import ClusterError
from moot.lab.language.keys import key_of
from moot.lab.language.operations import KeyRequest
from moot.lab.programs.files import read_keyring
from moot.lab.programs.program import Report
from moot.lab.programs.recipe.agents import OPERATION_TIMEOUT, RecipeAgents


async def follow_keys(name: str, keyring: Path, report: Report) -> None:
    """Report an agent's keys whenever they change, until cancelled. Without a file, it has none to report."""
    observer = Observer(name, report)
    while True:
        if keys := await read_keyring(keyring):
            observer.on_keys(time.monotonic(), keys)
        await trio.sleep(SAMPLE_INTERVAL)


async def request_keys(agents: RecipeAgents, agent: ClusterAgent, request: KeyRequest) -> None:
    """Send a request through an agent. Raises MootError if it fails, or if the agent's own keys do not show it."""
    keyring = agents.recipe.keyring
    assert keyring is not None, "`check` refuses this"
    path = agents.files.keyring(agent.name)
    key = key_of(request.key)
    secrets = [b64encode(each).decode() for each in (key, *await read_keyring(path))]
    with closing(agents.caller(agent, keyring.actions[request.action], {"key": secrets[0]}, secrets)) as caller:
        await caller.call(OPERATION_TIMEOUT)
    keys = await read_keyring(path)
    has_effect = {"list": True, "install": key in keys, "use": key in keys[:1], "remove": key not in keys}
    if not (keys and has_effect[request.action]):
        raise ClusterError(f"{caller.description} succeeded, but {keyring.file} of {agent.name} does not show that")

"""Turns what was done to a running cluster into a scenario."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.lab.cluster.model import ClusterStatus
from moot.lab.model.goals import Agreed
from moot.lab.model.history.records import Command
from moot.lab.model.operations import Clear, Custom, Heal, KeyRequest, SendEvent, SendQuery, names_in
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.scenario import Expect, Scenario, Step, Wait
from moot.lab.runs.library import recipes_of

SETTLE: Final = 20.0
"""How long a saved scenario keeps running after its last step, in seconds, to check that the views still agree."""
_HARMLESS: Final = (Custom, SendEvent, SendQuery, KeyRequest, Heal, Clear)
"""These operations alone give `convergence` nothing to judge."""


def scenario_of(status: ClusterStatus, commands: Sequence[Command]) -> Scenario:
    """A scenario that replays the successful operations with their original timing. Raises ConfigError.

    So that the simulator can run it too, it has no clients, and no operations on clients or on anything outside the
    cluster. Such operations are listed in the scenario's story.
    """
    done = sorted((command for command in commands if not command.error), key=lambda command: command.began)
    if not done:
        raise ConfigError("no operations have been run on this cluster yet; try `moot chaos kill 1`")
    members = {agent.name for agent in status.members}
    steps = []
    story = "Recorded from a cluster."
    for command in done:
        if members.issuperset(names_in(command.operation)):
            steps.append(Step(do=(command.operation,), at=round(command.began - done[0].began, 1)))
        else:
            story += f" Omitted: {format_operation(command.operation)}."
    is_disturbed = any(not isinstance(step.do[0], _HARMLESS) for step in steps)
    scenario = Scenario(
        name=status.name,
        story=story,
        cluster=replace(status.spec, clients=0),
        steps=(*steps, Wait(until=Agreed())),
        expects=(Expect(check="convergence" if is_disturbed else "accuracy"),),
        settle=SETTLE,
    )
    if set(status.spec.programs).issubset(recipes_of(scenario)):  # settings do not affect recipes
        return replace(scenario, cluster=replace(scenario.cluster, settings={}))
    return scenario

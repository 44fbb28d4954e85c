"""Finds the steps of a scenario that a cluster's programs or network do not support, before any agent starts."""

from collections.abc import Sequence

from moot.lab.cluster.supervisor import Supervisor
from moot.lab.model.coverage import Observable
from moot.lab.model.errors import Refused, Unsupported
from moot.lab.model.goals import Goal, HasStatus, format_goal
from moot.lab.model.operations import Add, Clone, Operation
from moot.lab.model.operations.keys import without_key
from moot.lab.model.operations.syntax import format_operation


def check_steps(supervisor: Supervisor, operations: Sequence[Operation], goals: Sequence[Goal]) -> None:
    """Raises Unsupported if an operation cannot take effect, or if a goal cannot be observed. Changes nothing."""
    scratch = supervisor.scratch_copy()
    for operation in operations:
        _check_operation(scratch, operation)
    for goal in goals:
        _check_goal(scratch, goal)


def _check_operation(scratch: Supervisor, operation: Operation) -> None:
    roster = scratch.interpreter.roster
    try:
        resolved = scratch.interpreter.supported(roster.resolve(operation))
    except Unsupported as error:
        raise Unsupported(f"the step `{format_operation(without_key(operation))}` cannot run: {error}") from None
    except Refused:
        return  # the run records this as a failed command
    if isinstance(resolved, Add | Clone):
        newcomers = roster.new_agents(resolved)
        roster.add(newcomers)
        scratch.agents |= {agent.name: scratch.without_address(agent) for agent in newcomers}


def _check_goal(scratch: Supervisor, goal: Goal) -> None:
    scratch.interpreter.is_reached(goal)  # raises Unsupported if no member has a view
    if not isinstance(goal, HasStatus):
        return
    for name in scratch.interpreter.roster.members:
        coverage = scratch.coverage(name)
        if Observable.MEMBERS in coverage.observables and goal.status not in coverage.statuses:
            raise Unsupported(
                f"the goal `{format_goal(goal)}` cannot be reached, because the member list of {coverage.program} "
                "never shows that status"
            )

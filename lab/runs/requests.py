"""Finds the kinds of requests that never succeed.

A step with `allow_failure` does not fail the run. So if force-leave is broken, a bug that needs a force-leave would
seem to be fixed.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cache, partial
from textwrap import shorten
from typing import Final, NamedTuple

from moot.common.text import count
from moot.lab.checks.results import Result, RunOutcome
from moot.lab.history.history import History
from moot.lab.history.records import Command
from moot.lab.language import operations as op
from moot.lab.language.scenario import Scenario, Step
from moot.lab.world.connectivity import Connectivity
from moot.lab.world.world import World

ERROR_MAX: Final = 200


class FailedRequest(NamedTuple):
    """A kind of request, such as `force-leave`, that has failed in all attempts. `error` is that of the first."""

    kind: str
    attempts: int
    error: str

    def __str__(self) -> str:
        return f"`{self.kind}` never succeeded in {count(self.attempts, 'attempt')}: {self.error}"


def sent_requests(history: History) -> Iterator[Command]:
    """The requests that have succeeded, and the excused failures that the lab has not caused itself.

    The check `operations-succeed` judges the other failures, which include all refusals that a history has.
    """
    world = cache(partial(World.of, history))
    for command in history.of(Command):
        request = command.operation
        if not isinstance(request, op.Request) or command.is_direct:
            continue
        if not command.error or (command.is_excused and not _was_prevented(request, command, world())):
            yield command


def _was_prevented(request: op.Request, command: Command, world: World) -> bool:
    """Whether a member was stopped during its request, or could reach none of the members that it should join."""
    asked = request.by if isinstance(request, op.PoolRequest) else request.members
    began, ended = command.began, command.at
    for process in (process for name in asked for process in world.by_agent.get(name, ())):
        if began <= process.ended <= ended or process.is_paused(ended):
            return True
    if not isinstance(request, op.Join):
        return False
    targets = {name for name in request.targets if _could_answer(name, command, world)}
    faults = [*world.faults_at(began), *world.faults_at(ended)]
    # a join sends a whole member list, which a small MTU blocks
    faults += [op.Cut(links=fault.links) for fault in faults if isinstance(fault, op.Mtu)]
    links = Connectivity(faults, world.by_agent, {}, any_block=True)
    return any(targets - {name} <= links.cuts(name).either_way for name in asked)


def _could_answer(target: str, command: Command, world: World) -> bool:
    if target not in world.by_agent:  # an address, about which the lab knows nothing
        return True
    process = world.process_at(target, command.began)
    return process is not None and process.covers(command.at) and not process.is_paused(command.at)


def never_succeeded(requests: Iterable[Command]) -> list[FailedRequest]:
    errors: defaultdict[str, list[str]] = defaultdict(list)
    for request in requests:
        errors[_kind_of(request.operation)].append(request.error)
    return [
        FailedRequest(kind, len(texts), shorten(texts[0], ERROR_MAX)) for kind, texts in errors.items() if all(texts)
    ]


def _kind_of(request: op.Operation) -> str:
    match request:
        case op.Custom(name=detail) | op.KeyRequest(action=detail):
            return f"{request.verb} {detail}"
        case _:
            return request.verb


def allows_all_failures(scenario: Scenario) -> bool:
    """True for generated cases. In other scenarios, `allow_failure` marks a request that the program may refuse."""
    return all(isinstance(step, Step) and step.allow_failure for step in scenario.steps)


def unproven_passes(results: Iterable[Result]) -> list[str]:
    """A sentence about each scenario that may have passed only because a request never succeeded in any repeat.

    That is a fact about all the runs, so it changes the outcome of none. It applies only to scenarios in which every
    step has `allow_failure`.
    """
    repeats: dict[str, list[Result]] = defaultdict(list)
    for result in results:
        if allows_all_failures(result.scenario):
            repeats[result.scenario.name].append(result)
    reasons = []
    for name, runs in repeats.items():
        failed = never_succeeded(request for run in runs for request in sent_requests(run.history))
        if failed and all(run.outcome is RunOutcome.PASSED for run in runs):
            kinds = " and ".join(f"`{request.kind}`" for request in failed)
            reasons.append(f"{name} may have passed only because {kinds} never succeeded")
    return reasons

"""Adds the knowledge of a local cluster's supervisor to a diagnosis: the processes, and the injected faults."""

import shlex
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from moot.cli.pool.diagnoses import Facts, Problem, Process
from moot.cli.pool.local import LocalAgent
from moot.http.situations import Situation
from moot.lab.cluster.directory import name_suffix
from moot.lab.cluster.model import ClusterAgent
from moot.lab.model import operations as op
from moot.lab.model.backend import ProcessState
from moot.lab.model.history.records import Command
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.selectors import ALL

NETWORK_SITUATIONS = frozenset(
    {
        Situation.ALONE,
        Situation.LEADERLESS,
        Situation.MISSING,
        Situation.UNHEARD,
        Situation.SPLIT,
        Situation.UNLISTED,
        Situation.CUT,
        Situation.SILENT,
        Situation.UDP,
        Situation.REFUTING,
        Situation.ACCUSING,
    }
)
"""The problems that lost or late messages can cause."""


def processes_of(local: LocalAgent) -> dict[str, Process]:
    """The process of each member, by its name in the pool. Raises ClusterError."""
    commands = local.cluster.commands()
    processes: dict[str, Process] = {}
    # Originals precede their clones, and a clone stands in for an original that has exited.
    for agent in sorted(local.status.members, key=lambda agent: agent.has_ended):
        processes.setdefault(agent.member, Process(agent.name, agent.state, _describe(agent, commands)))
    return processes


def _describe(agent: ClusterAgent, commands: Sequence[Command]) -> str:
    if agent.state is ProcessState.PAUSED:
        return f"{agent.name} is paused"
    if not agent.has_ended:
        return f"{agent.name} is running"
    for command in reversed(commands):
        match command.operation:
            case op.Kill(members) if agent.name in members:
                return f"{agent.name} was killed by `moot chaos kill`"
            case op.Leave(members) if agent.name in members and not command.error:
                return f"{agent.name} exited after a request to leave"
            case op.StartOperation(members) if agent.name in members:
                break
    return f"{agent.name} has exited (see `moot cluster logs {agent.name}`)"


def with_causes(problems: Iterable[Problem], facts: Facts, local: LocalAgent) -> list[Problem]:
    """Name the faults that concern each problem, and suggest commands that work here. Raises ClusterError."""
    faults = [change for change in local.cluster.changes() if isinstance(change, op.Fault)]
    return [_with_cause(problem, facts, local, faults) for problem in problems]


def _with_cause(problem: Problem, facts: Facts, local: LocalAgent, faults: Sequence[op.Fault]) -> Problem:
    names = problem.members
    if problem.situation in (Situation.LEADERLESS, Situation.UNHEARD, Situation.ACCUSING):
        names = [*problem.members, *problem.others]
    processes = [facts.processes[name] for name in dict.fromkeys(names) if name in facts.processes]
    if not processes:
        return problem
    running, paused, ended = (
        tuple(process.agent for process in processes if process.state is state)
        for state in (ProcessState.RUNNING, ProcessState.PAUSED, ProcessState.ENDED)
    )
    asked = local.agent.name
    if problem.situation is Situation.FAILED and ended and local.cluster.supports(op.ForceLeave(ended, by=(asked,))):
        return problem

    repairs: list[op.Operation] = []
    if problem.situation in NETWORK_SITUATIONS:
        peers = running if running != (asked,) else [agent.name for agent in local.status.members]
        causes = [fault for fault in faults if any(is_between(fault, asked, peer) for peer in peers)]
        repairs += filter(None, map(op.inverse, causes))
        if causes:
            texts = ", ".join(f"`{format_operation(fault)}`" for fault in causes)
            problem = replace(
                problem,
                evidence=f"{problem.evidence}; moot has injected {texts}",
                own_advice="A fault affects its messages. End that fault first.",
            )
    if paused:
        repairs.append(op.Resume(paused))
    if ended:
        repairs.append(op.Start(ended))
    if problem.situation is Situation.FAILED:
        problem = replace(problem, own_advice="Start the agent again.")

    suffix = name_suffix(local.cluster.name)
    commands = [f"moot chaos {shlex.join(format_operation(repair).split())}{suffix}" for repair in repairs]
    if problem.situation in (Situation.SPLIT, Situation.UNLISTED, Situation.CUT):
        needs_join = problem.situation is Situation.SPLIT or not commands
        if needs_join and _can_join(local, running):
            commands.append(problem.command(facts))
    elif not commands:
        return problem
    return replace(problem, own_command="; ".join(commands))


def _can_join(local: LocalAgent, targets: Sequence[str]) -> bool:
    if any(agent.name in targets for agent in local.status.members if agent.sends_heartbeats):
        return False
    return local.cluster.supports(op.Join((local.agent.name,), tuple(targets)))


def is_between(fault: op.Fault, one: str, other: str) -> bool:
    """Whether a fault affects the messages between two agents, in either direction."""
    if one == other:
        return False
    if isinstance(fault, op.Partition):
        return any((one in group) != (other in group) for group in fault.groups)
    if isinstance(fault, op.LinkOperation):
        sources, targets = ((one, other) if end == ALL else end for end in (fault.links.source, fault.links.to))
        return (one in sources and other in targets) or (other in sources and one in targets)
    return not {one, other}.isdisjoint(op.names_in(fault))

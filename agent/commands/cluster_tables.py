"""Tables and JSON about a cluster."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

import click

from moot.agent.cluster.model import ClusterAgent, ClusterStatus
from moot.agent.commands.console import COLOURS
from moot.gossip import text
from moot.gossip.faults.selectors import CLONE, natural, numbered

HEAD = ["Name", "Status", "Seen by", "Gossip", "HTTP", "Pid"]
SYMBOLS = {"alive": "+", "suspect": "s", "leaving": "<", "left": "-", "failed": "x"}
LEGEND = "+ alive   s suspect   < leaving   - left   x failed   . unknown"
SPACED_MAX = 30
"""Members whose columns have a space between them. Of more, the columns stand together, to fit a terminal."""
NAMES_MAX = 5
"""Agents that are listed by name. Of more, the numbers are shown."""


def described(status: ClusterStatus) -> dict[str, Any]:
    """A cluster for `--json`: its agents, each with its view, and the groups of agents with equal views."""
    return {
        "cluster": status.name,
        "pool": status.pool,
        "profile": status.profile,
        "encrypted": status.encrypted,
        "faults": status.faults,
        "agents": [
            {
                "name": agent.name,
                "member": agent.member,
                "kind": agent.kind,
                "state": agent.state,
                "pid": agent.pid,
                "gossip": agent.gossip if agent.kind != "client" else None,
                "http": agent.url or None,
                "rpc": agent.rpc,
                "view": status.views.get(agent.name),
            }
            for agent in status.agents
        ],
        "groups": groups(status),
    }


def statuses(status: ClusterStatus) -> dict[str, str]:
    """By member: the status in most views, and how many agents see it so."""
    seen = {name: Counter(view.get(name, "unknown") for view in status.views.values()) for name in _subjects(status)}
    found = {}
    for name, counts in seen.items():
        most, number = counts.most_common(1)[0] if counts else ("unknown", 0)
        found[name] = f"{most} (seen by {number} of {len(status.views)})"
    return found


def table(status: ClusterStatus) -> tuple[Sequence[str], list[list[str]]]:
    """The head and the rows of a table with one row for each member or agent."""
    agents = {agent.name: agent for agent in status.agents}
    rows = []
    for name, words in statuses(status).items():
        most, _, seen_by = words.removesuffix(")").partition(" (seen by ")
        rows.append([name, most, seen_by.replace(" of ", "/"), *_place(agents.pop(name, None))])
    others = agents.values()
    return HEAD, rows + [
        [each.name, "client" if each.kind == "client" else "clone", "", *_place(each)] for each in others
    ]


def _place(agent: ClusterAgent | None) -> list[str]:
    if agent is None:
        return ["", "", ""]
    process = str(agent.pid) if agent.state == "running" else agent.state
    return [agent.gossip if agent.kind != "client" else "", agent.url or "(serf)", process]


def _subjects(status: ClusterStatus) -> list[str]:
    """The members of the cluster, then others that they see. Clones are members that have an agent's name."""
    own = [agent.name for agent in status.members if CLONE not in agent.name]
    others = {name for view in status.views.values() for name in view} - set(own)
    return own + sorted(others, key=natural)


def matrix(status: ClusterStatus) -> list[str]:
    """Lines that show each agent's view of each member, and which agents agree."""
    subjects = _subjects(status)
    gap = " " if len(subjects) <= SPACED_MAX else ""
    digits = len(str(len(subjects)))
    numbers = [f"{number:>{digits}}" for number in range(1, len(subjects) + 1)]
    names = [f"{number} {text.printable(agent.name)}" for number, agent in enumerate(status.members, 1)]
    label = max(map(len, names))
    lines = [f"{'':<{label}} {gap.join(row)}" for row in zip(*numbers, strict=True)]
    for name, agent in zip(names, status.members, strict=True):
        view = status.views.get(agent.name)
        if view is None:
            lines.append(f"{name:<{label}} ({agent.state})")
            continue
        lines.append(f"{name:<{label}} {gap.join(_cell(view.get(subject, '')) for subject in subjects)}")
    known = {agent.name for agent in status.members}
    strangers = [f"{number} {text.printable(name)}" for number, name in enumerate(subjects, 1) if name not in known]
    return [*lines, *strangers, LEGEND, *_agreement(status)]


def _cell(status: str) -> str:
    symbol = SYMBOLS.get(status, ".")
    return click.style(symbol, fg=COLOURS[status]) if status in COLOURS else symbol


def groups(status: ClusterStatus) -> list[list[str]]:
    """The agents with equal views; the largest group first.

    An agent does not learn of members that had failed or left before it joined. This makes no other view.
    """
    found: list[list[str]] = []
    for name, view in status.views.items():
        group = next((names for names in found if _agree(status.views[names[0]], view)), None)
        if group is None:
            found.append([name])
        else:
            group.append(name)
    return sorted(found, key=len, reverse=True)


def _agree(view: Mapping[str, str], other: Mapping[str, str]) -> bool:
    differing = [{view.get(name), other.get(name)} for name in view.keys() | other.keys()]
    return all(len(each) == 1 or each in ({None, "failed"}, {None, "left"}) for each in differing)


def _agreement(status: ClusterStatus) -> list[str]:
    found = groups(status)
    if len(found) == 1:
        return [f"all {text.count(len(found[0]), 'running agent')} agree"]
    numbers = {agent.name: number for number, agent in enumerate(status.members, 1)}
    lines = []
    for number, names in enumerate(found, 1):
        alive = sum(each == "alive" for each in status.views[names[0]].values())
        who = ", ".join(names) if len(names) <= NAMES_MAX else numbered([numbers[name] for name in names])
        lines.append(f"group {number}: {who}: {alive} alive")
    return lines

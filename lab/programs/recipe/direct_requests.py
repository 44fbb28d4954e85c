"""Recognizes the joins and force-leaves that other programs send to a member, by the operations of its recipe."""

import re
import time
from typing import Final
from urllib.parse import parse_qs, unquote

from moot.common.credentials import redacted
from moot.lab.history.records import Command
from moot.lab.language import operations as op
from moot.lab.network.ports.http_tap import HttpExchange
from moot.lab.programs.recipe.model import Recipe
from moot.lab.programs.recipe.output import excerpt
from moot.lab.programs.recipe.polling import KnownAgents

VERBS: Final = ("prune", "force-leave", "join")
"""A prune is tried first, because it is usually a force-leave with one more parameter."""
_VARIABLE: Final = re.compile(r"\$\{?(?:member|target)(?:_host)?\}?")
_SYNONYMS: Final = {"POST": "PUT", "1": "true"}
"""Servers take these for the same method, or the same value."""


def command_of(exchange: HttpExchange, agent: str, recipe: Recipe, known: KnownAgents) -> Command | None:
    """The record of an exchange with `agent`, with addresses and names as the pool knows them.

    Returns None unless the request is like one of the recipe's operations.
    """
    for verb in VERBS:
        action = recipe.operations.get(verb)
        if action is None or not action.http or recipe.port_of(action) != "http":
            continue
        method, template = action.request_line
        arguments = _arguments(template, exchange.target) if _is_same(method, exchange.method) else []
        if not arguments:
            continue
        error = ""
        if exchange.status >= 300 or not re.search(action.pattern, exchange.body.decode(errors="replace"), re.M):
            error = f"{agent} responded with {exchange.status}: {excerpt(exchange.body)}"
        operation: op.Request
        if verb == "join":
            operation = op.Join((agent,), tuple(_gossip_address(target, known) for target in arguments))
        else:
            at_address = known.at(arguments[0])
            name = at_address.member if at_address else arguments[0]
            operation = op.Prune((name,), by=(agent,)) if verb == "prune" else op.ForceLeave((name,), by=(agent,))
            if name not in known.by_member:
                full_names = [member for member in known.by_member if member.startswith(f"{name}.")]
                hint = f"; use the full name, {full_names[0]}" if full_names else ""
                error = error or f"the cluster has no member with the name {name} in the pool{hint}"
        now = time.monotonic()
        return Command(now, operation, now - exchange.began, error, is_excused=bool(error), is_direct=True)
    return None


def _arguments(template: str, target: str) -> list[str]:
    """The values of the template's variable in a request's target. Empty if the target does not match."""
    wanted_path, _, wanted_query = template.partition("?")
    path, _, query = target.partition("?")
    match = re.fullmatch("([^/]+)".join(map(re.escape, _VARIABLE.split(wanted_path))), path)
    if match is None:
        return []
    arguments = [unquote(group) for group in match.groups()]
    given = parse_qs(query)
    for name, (wanted, *_) in parse_qs(wanted_query).items():
        values = given.get(name, [])
        if _VARIABLE.fullmatch(wanted):
            arguments += values
        elif not any(_is_same(wanted, value) for value in values):
            return []
    return arguments


def _is_same(one: str, other: str) -> bool:
    return _SYNONYMS.get(one, one) == _SYNONYMS.get(other, other)


def _gossip_address(target: str, known: KnownAgents) -> str:
    """A target without a port means the program's usual one."""
    agent = known.at(target)
    return agent.gossip if agent and target == agent.host else redacted(target)

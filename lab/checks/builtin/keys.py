"""The checker for the rotation of gossip keys."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import takewhile
from math import inf
from operator import attrgetter
from typing import Final, NamedTuple

from moot.common.text import count, joined
from moot.lab.checks.checker import Checker
from moot.lab.checks.context import CheckContext
from moot.lab.checks.verdicts import Evidence, Verdict, failed, inconclusive, passed, too_early
from moot.lab.history.capabilities import Observable
from moot.lab.history.records import RESOLUTION, SAMPLE_INTERVAL, Command, KeyState
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language.keys import key_alias, key_names
from moot.lab.language.operations import KeyRequest

READ_WITHIN: Final = 3 * SAMPLE_INTERVAL
"""Within so many seconds of the machine's clock, the lab has read the changed keys of at least one member."""


class SameKeys(Checker):
    """At the end of the run the members of each pool have the same keys and the same primary key.

    The check fails if moot-3 has missed a `key install`, or if a `key use` or `key remove` has succeeded without
    effect, and no later request contradicts it.
    """

    def needs(self) -> list[Observable]:
        return [Observable.KEYS]

    def judge(self, context: CheckContext) -> Verdict:
        last = {state.agent: state for state in context.history.of(KeyState)}
        states = [last[agent] for agent in context.observers if agent in last and agent in context.epochs.last.up]
        if not states:
            return inconclusive("no member reported its keys. Set `keys` in [cluster], or remove this check.")
        by_agent = {state.agent: state for state in states}
        words = [each.operation.key for each in context.world.commands if isinstance(each.operation, KeyRequest)]
        names = key_names([*context.keys, *words])

        def listed(keys: Sequence[str]) -> str:
            return f"the keyring [{', '.join(names.get(key, key) for key in keys)}]"

        others = []
        keyrings = []
        for pool in context.world.pools.split(list(by_agent)):
            [(common, same)] = Counter(_keyring(by_agent[agent]) for agent in pool).most_common(1)
            keyrings.append(f"{count(same, 'member')} with {listed(common)}")
            for state in (by_agent[agent] for agent in pool if _keyring(by_agent[agent]) != common):
                text = f"{state.agent} ended with {listed(state.keys)}, but most members had {listed(common)}"
                text += _missed_steps(context, state, common)
                symptom = Symptom(state.agent, "keys", Truth.CONNECTED, Claim.DIFFERENT)
                others.append(Evidence(state.at, text, state, symptom))
        metrics = {"same": len(states) - len(others), "agents": len(states)}
        if others:
            return failed(f"{count(len(others), 'member')} with different keys", others, **metrics)
        lag = READ_WITHIN * context.history.speed
        missed = sorted(_without_effect(context, by_agent, lag), key=lambda pair: pair[0].at)
        if due := [(command, state) for command, state in missed if command.at + lag <= context.world.end]:
            evidence = []
            for command, state in due:
                step = context.world.name_of(command.operation)
                text = f"`{step}` succeeded, but {state.agent} kept {listed(state.keys)}"
                symptom = Symptom(state.agent, "keys", Truth.SENT, Claim.MISSING)
                evidence.append(Evidence(command.at, text, state, symptom))
            return failed(f"{count(len(due), 'key operation')} had no effect", evidence, **metrics)
        if missed:
            return too_early("the run ended before the keys had been read again", missed[-1][0].at + lag, **metrics)
        return passed("; ".join(keyrings), **metrics)


def _keyring(state: KeyState) -> tuple[str, ...]:
    """The primary key, and then the others in sorted order."""
    return (*state.keys[:1], *sorted(state.keys[1:]))


class _Reading(NamedTuple):
    """A member's keys, and the time until which it may have had them."""

    state: KeyState
    until: float


class _Request(NamedTuple):
    """`key` is an alias, as in a `KeyState`."""

    command: Command
    action: str
    key: str

    def is_shown_by(self, keys: Sequence[str]) -> bool:
        if self.action == "remove":
            return self.key not in keys
        return self.key in (keys[:1] if self.action == "use" else keys)


def _missed_steps(context: CheckContext, state: KeyState, common: Sequence[str]) -> str:
    """A clause that names the requests whose result only this member has, or only the others. It may be empty."""
    pool = next(each for each in context.world.pools.split(list(context.world.by_agent)) if state.agent in each)
    changes = [request for sender, request in _requests(context) if sender in pool and request.action != "list"]
    latest = {(each.key, each.action == "use"): each for each in changes}  # a `remove` outdates an `install`
    requests = sorted(latest.values(), key=attrgetter("command.at"))
    clauses = []
    for who, lacking, having in ((state.agent, state.keys, common), ("they", common, state.keys)):
        missed = [each for each in requests if each.is_shown_by(having) and not each.is_shown_by(lacking)]
        if steps := [f"`{context.world.name_of(each.command.operation)}`" for each in missed]:
            clauses.append(f"; {who} missed {joined(steps)}")
    return "".join(clauses)


def _without_effect(
    context: CheckContext, final: Mapping[str, KeyState], lag: float
) -> Iterator[tuple[Command, KeyState]]:
    """The requests whose result their pool has never shown, each with a member's `final` keys.

    It is enough that the pool has had the result once. The lab does not see all requests that can change it again.
    """
    pools = context.world.pools.split(list(context.world.by_agent))
    pool_of = {agent: number for number, pool in enumerate(pools) for agent in pool}
    readings: defaultdict[int | None, list[_Reading]] = defaultdict(list)
    for reading in sorted(_readings(context, final), key=attrgetter("until"), reverse=True):
        readings[pool_of.get(reading.state.agent)].append(reading)
    requests: defaultdict[int | None, list[_Request]] = defaultdict(list)
    for sender, request in _requests(context):
        requests[pool_of.get(sender)].append(request)
    for number, witness in {pool_of.get(agent): state for agent, state in reversed(list(final.items()))}.items():
        for request, contradicted_at in _uncontradicted(requests[number]):
            if not _was_shown(request, readings[number], contradicted_at, lag):
                yield request.command, witness


def _readings(context: CheckContext, final: Mapping[str, KeyState]) -> Iterator[_Reading]:
    replaced_at = dict.fromkeys(final, inf)
    for state in reversed(list(context.history.of(KeyState))):
        yield _Reading(state, replaced_at.get(state.agent, state.at))
        replaced_at[state.agent] = state.at


def _requests(context: CheckContext) -> Iterator[tuple[str, _Request]]:
    """Each key request and its sender, in the order of their ends."""
    aliases = {key for state in context.history.of(KeyState) for key in state.keys}
    for command in context.world.commands:
        if isinstance(request := command.operation, KeyRequest):
            # a direct request, or one with a key in base64, is recorded with the alias
            key = request.key if request.key in aliases else key_alias(request.key)
            yield request.by[0], _Request(command, request.action, key)


def _uncontradicted(requests: Sequence[_Request]) -> Iterator[tuple[_Request, float]]:
    """The last successful `use`, and `remove` of each key, unless a later or overlapping request contradicts it.

    Each comes with the end of the last request that contradicts it. That may have failed, and yet reached members.
    """
    installed_at = {each.key: each.command.at for each in requests if each.action == "install"}
    removals = {each.key: each for each in requests if each.action == "remove" and not each.command.error}
    latest = [(each, installed_at.get(key, -inf)) for key, each in removals.items()]
    uses = [each for each in requests if each.action == "use"]
    if use := next((each for each in reversed(uses) if not each.command.error), None):
        latest.append((use, max((each.command.at for each in uses if each.key != use.key), default=-inf)))
    for request, at in latest:
        if at < min(request.command.began + RESOLUTION, request.command.at):  # a simulated one can take no time
            yield request, at


def _was_shown(request: _Request, readings: Sequence[_Reading], contradicted_at: float, lag: float) -> bool:
    """`readings` are sorted by `until`, the latest first. One that a contradiction has outdated proves nothing."""
    since = takewhile(lambda each: each.until >= request.command.began, readings)
    current = (each for each in since if each.state.at >= contradicted_at or each.until >= contradicted_at + lag)
    return any(request.is_shown_by(each.state.keys) for each in current)

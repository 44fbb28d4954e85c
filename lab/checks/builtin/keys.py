"""The checker for the rotation of gossip keys."""

from collections import Counter
from collections.abc import Sequence

from moot.common.text import count
from moot.lab.checks.checker import Checker
from moot.lab.checks.context import CheckContext
from moot.lab.checks.verdicts import Evidence, Verdict, failed, inconclusive, passed
from moot.lab.history.capabilities import Observable
from moot.lab.history.records import (
    KeyState,
)
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language.keys import key_alias, key_name
from moot.lab.language.operations import KeyRequest


class SameKeys(Checker):
    """At the end of the run the members of each pool have the same keys and the same primary key.

    A member cannot read messages that are encrypted with a key that it lacks. So the check fails if moot-3 has missed
    a `key install` that the others have carried out.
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
        names = {key_alias(word): key_name(word) for word in (*context.keys, *words)}

        def listed(keys: Sequence[str]) -> str:
            return f"the keyring [{', '.join(names.get(key, key) for key in keys)}]"

        others = []
        keyrings = []
        for pool in context.world.pools.split(list(by_agent)):
            [(common, same)] = Counter(_keyring(by_agent[agent]) for agent in pool).most_common(1)
            keyrings.append(f"{count(same, 'member')} with {listed(common)}")
            for state in (by_agent[agent] for agent in pool if _keyring(by_agent[agent]) != common):
                text = f"{state.agent} ended with {listed(state.keys)}, but most members had {listed(common)}"
                symptom = Symptom(state.agent, "keys", Truth.CONNECTED, Claim.DIFFERENT)
                others.append(Evidence(state.at, text, state, symptom))
        metrics = {"same": len(states) - len(others), "agents": len(states)}
        if others:
            return failed(f"{count(len(others), 'member')} with different keys", others, **metrics)
        return passed("; ".join(keyrings), **metrics)


def _keyring(state: KeyState) -> tuple[str, ...]:
    """The primary key, and then the others in sorted order."""
    return (*state.keys[:1], *sorted(state.keys[1:]))

"""The pool recovers from every state within the bounds, and the search notices if a rule is broken."""

import gc
import inspect
from collections.abc import Iterator
from typing import NamedTuple

import pytest

from moot.gossip.serf import core, membership
from tests.gossip.exhaustive.search import Search, Violation

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

BOUNDS = [(3, 1), (2, 3)]
"""Pairs of the number of operations and of single steps. Each further one multiplies the time by three to twenty."""


class Mutation(NamedTuple):
    """A bug, as a change to the source of `membership.py`, and the start of the message that reports it."""

    correct: str
    wrong: str
    symptom: str


MUTATIONS = {
    "a prune is repeated with the peer's time": Mutation(
        "LeaveIntent(ltime + 1, name, True)", "LeaveIntent(ltime, name, True)", "x is stopped"
    ),
    "a force-leave is not repeated": Mutation(
        "self.apply_leave_intent(now, LeaveIntent(ltime, name))", "pass", "x is stopped"
    ),
    "a leaving member gets no reminder": Mutation("self._remind(now)", "pass", "x is running"),
    "a hidden member is not pinged again": Mutation("self._ping_if_hidden(now, name)", "pass", "x is running"),
    "a failed member is hidden, but not pinged": Mutation(
        "self.hidden.keep_pinging(now, record)", "pass", "x is running"
    ),
    "a return needs no ping": Mutation("record == self._answered", "True", "x is (removed|pruned)"),
    "a refutation is not reported": Mutation(
        "self._context.effects.notify(MemberLeaving(member, self._context.swim.origin))\n        else:",
        "pass\n        else:",
        "the events do not match",
    ),
}


@pytest.fixture(autouse=True)
def rare_garbage_collections() -> Iterator[None]:
    """The search keeps millions of objects, and the collector would visit them again and again."""
    thresholds = gc.get_threshold()
    gc.set_threshold(300_000, 1000, 1000)
    yield
    gc.set_threshold(*thresholds)
    gc.collect()


def search_all_bounds() -> int:
    return sum(Search().run(operations, single_steps) for operations, single_steps in BOUNDS)


def test_the_pool_recovers_from_every_state() -> None:
    assert search_all_bounds() > 50_000


@pytest.mark.parametrize("name", MUTATIONS)
def test_the_search_finds_a_planted_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    mutation = MUTATIONS[name]
    source = inspect.getsource(membership)
    assert source.count(mutation.correct) == 1, "membership.py has changed; adapt the mutation"
    mutant: dict[str, object] = {}
    exec(source.replace(mutation.correct, mutation.wrong), mutant)
    monkeypatch.setattr(core, "Membership", mutant["Membership"])
    with pytest.raises(Violation, match=f"^{mutation.symptom}.*\n  [abx]: "):
        search_all_bounds()

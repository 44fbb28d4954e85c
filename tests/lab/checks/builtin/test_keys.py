"""`same-keys` requires the result of a request, unless another one can have undone it."""

from typing import Any, Literal

import pytest

from moot.gossip.wire.keyring import Keyring
from moot.lab.checks.results import RunOutcome
from moot.lab.checks.verdicts import Outcome
from moot.lab.history.records import Command, KeyState, Record
from moot.lab.language.keys import key_alias
from moot.lab.language.operations import KeyRequest
from moot.lab.runs import library, simulated
from tests.support.runs import history, outcome, verdict


def keys(at: float, *names: str) -> list[KeyState]:
    return [KeyState(at, agent, tuple(map(key_alias, names))) for agent in "abc"]


def request(at: float, action: Literal["install", "use", "remove"], key: str, **more: Any) -> list[Command]:
    return [Command(at, KeyRequest(action, key, by=("a",)), **{"seconds": 0.1, **more})]


START = keys(1, "old", "new")


@pytest.mark.parametrize(
    "records",
    [
        request(10, "use", "new"),
        request(10, "use", key_alias("new"), is_direct=True),
        request(10, "remove", "new"),
        [*request(10, "use", "new"), *request(20, "use", "new", error="not confirmed by c")],
        [*request(10, "remove", "new"), *request(20, "install", "third", error="refused")],
        [*request(10, "install", "x"), *request(10.1, "remove", "x"), *keys(11, "old", "new", "x")],
        [*request(10, "use", "new"), *keys(11, "new", "old"), *request(20, "use", "old")],
    ],
)
def test_a_request_without_effect_fails(records: list[Record]) -> None:
    assert outcome(history(START, records), "same-keys") is Outcome.FAILED


@pytest.mark.parametrize(
    "records",
    [
        [*request(10, "use", "new"), *request(10.2, "remove", "old"), *keys(11, "new")],
        request(10, "use", "new", error="not confirmed by c"),
        request(10, "remove", "never-installed"),
        # contradicted before the keys were read
        [*request(10, "use", "new"), *request(10.2, "use", key_alias("old"), is_direct=True)],
        [*request(10, "use", "new"), *request(10.2, "use", "old", error="not confirmed by c")],
        [*request(10, "use", "old"), *request(10.05, "use", "new")],
        [*request(10, "remove", "new", seconds=0), *request(10, "install", "new", seconds=0)],
        # changed again by a request that the lab has not seen
        [*request(10, "use", "new"), *keys(11, "new", "old"), *keys(20, "old", "new")],
        [*request(10, "use", "old"), *keys(11, "new", "old")],
        [*request(10, "use", "new"), *request(10.2, "use", "old"), *keys(20, "new", "old")],
    ],
)
def test_a_result_that_was_shown_or_contradicted_passes(records: list[Record]) -> None:
    assert outcome(history(START, records), "same-keys") is Outcome.PASSED


def test_the_evidence_names_the_request() -> None:
    (evidence,) = verdict(history(START, request(10, "use", "new")), "same-keys").evidence
    assert evidence.text == f"`key use new by a` succeeded, but a kept the keyring [{key_alias('old')}, new]"


def test_a_run_continues_until_the_keys_have_been_read_again() -> None:
    found = verdict(history(START, request(99, "use", "new")), "same-keys")
    assert (found.outcome, found.decided_at) == (Outcome.INCONCLUSIVE, 102)


@pytest.mark.parametrize("method", ["use", "remove"])
def test_the_built_in_rotation_notices_a_broken_keyring(monkeypatch: pytest.MonkeyPatch, method: str) -> None:
    monkeypatch.setattr(Keyring, method, lambda *_: None)
    result = simulated.run(library.scenario("key-rotation"))
    assert result.outcome is RunOutcome.FAILED
    assert {expect.check: each.outcome for expect, each in result.verdicts}["same-keys"] is Outcome.FAILED


@pytest.mark.parametrize(
    ("rotated", "ending"),
    [
        ("ab", "; c missed `key install third by a`, `key use third by a` and `key remove new by a`"),
        ("a", "; they missed `key install third by a`, `key use third by a` and `key remove new by a`"),
    ],
)
def test_the_evidence_names_the_steps_that_members_missed(rotated: str, ending: str) -> None:
    steps = [*request(8, "install", "old"), *request(9, "install", "third"), *request(10, "use", "third")]
    after = [state for state in keys(12, "third", "old") if state.agent in rotated]
    (evidence,) = verdict(history(START, steps, request(11, "remove", "new"), after), "same-keys").evidence
    assert evidence.text.endswith(ending)

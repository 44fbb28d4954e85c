"""Ends a run on real members as soon as `quorum` finds a lost majority. Later steps could only wait in vain."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from moot.common.errors import MootError
from moot.lab.checks.builtin.quorum import MAJORITY_LOST
from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result
from moot.lab.history.history import History
from moot.lab.language.errors import Aborted
from moot.lab.language.scenario import Scenario
from moot.lab.runs.recipes import checks_of_recipes, with_only
from moot.lab.session.real import ProcessSession

INTERVAL: Final = 0.5
"""The least time between two looks at the history, in the machine's seconds."""
IDLE_FACTOR: Final = 10
"""The time between two looks is at least so many times what the last one cost, because a history grows."""


class QuorumLost(Aborted):
    """The steps were cut short. `result` has only the verdict of `quorum`, since other checks need all steps."""

    def __init__(self, result: Result) -> None:
        super().__init__(MAJORITY_LOST)
        self.result = result


@contextmanager
def watching_quorum(
    scenario: Scenario, session: ProcessSession, labelled: Callable[[History], History]
) -> Iterator[None]:
    """During the block, the session's waits raise QuorumLost once that check has failed for a lost majority.

    A thread looks for the failure, so that no step is delayed.
    """
    watched = [each for each in scenario.expects if each.check == "quorum" and not (each.off or each.must_fail)]
    is_over = threading.Event()

    def failure() -> Result | None:
        result = judge(with_only(scenario, *watched), labelled(session.snapshot()), checks_of_recipes)
        verdicts = tuple(pair for pair in result.verdicts if pair[1].has_lost_majority)
        return Result(scenario, result.history, verdicts) if verdicts else None

    def end_run() -> None:
        # Only now has the operation that did the harm finished, so that the verdict can name it.
        if not is_over.is_set() and (result := failure()):
            session.report("the majority was lost, so the run ends; --no-fail-fast runs the remaining steps")
            raise QuorumLost(result)

    def watch() -> None:
        cost = 0.0
        with suppress(MootError):  # the steps notice by themselves that the cluster has died
            while not is_over.wait(max(INTERVAL, IDLE_FACTOR * cost)):
                began = time.thread_time()
                if failure():
                    session.call_when_idle(end_run)
                    return
                cost = time.thread_time() - began

    if watched:
        threading.Thread(target=watch, daemon=True).start()
    try:
        yield
    finally:
        is_over.set()

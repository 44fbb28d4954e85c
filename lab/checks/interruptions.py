"""Decides which failures an interrupted run keeps.

After Ctrl-C in the middle of a partition, a check could blame the program for the state in which that has left it. So
such a run fails only for harm that the remaining steps could not have undone, and that the interruption has not done.
"""

from typing import Final

from moot.lab.checks.builtin.exits import NoUnexpectedExits
from moot.lab.checks.builtin.live_removals import NoLiveRemoval
from moot.lab.checks.builtin.quorum import Quorum
from moot.lab.checks.results import is_invariant
from moot.lab.checks.verdicts import Verdict
from moot.lab.history.records import Ended
from moot.lab.language.scenario import Expect

INTERRUPTION_TIME: Final = 1.0
"""Harm within so many seconds before an interruption may have the same cause, as when CI ends all processes."""
_ABOUT_THE_PAST: Final = tuple(each.check_name() for each in (Quorum, NoLiveRemoval, NoUnexpectedExits))


def was_interrupted(end: Ended) -> bool:
    """Whether a timeout, an error or a signal has ended the run. A member that cannot be observed does not count."""
    return bool(end.abort_reason) and not end.no_longer_observed


def can_fail_for_good(expect: Expect) -> bool:
    """Whether a check can fail a run whatever its remaining steps would have been."""
    return (is_invariant(expect) or expect.check in _ABOUT_THE_PAST) and not expect.must_fail


def has_failed_for_good(expect: Expect, verdict: Verdict, end: Ended) -> bool:
    """Whether such a check had done so before the interruption."""
    is_final = verdict.has_lost_majority if expect.check == Quorum.check_name() else verdict.is_final
    return is_final and any(piece.at < end.at - INTERRUPTION_TIME for piece in verdict.evidence)

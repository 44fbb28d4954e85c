"""Everything that runs experiments: local clusters, faults, scenarios, checks and the live page.

A run is described (`language`), carried out (`interpreter`), recorded (`history`), understood (`world`), judged
(`checks`) and shown (`page`, `report`). Start with `runs.play`, which takes a scenario through these stages.

This module exports what you need to write a checker; see `checker` for an example.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from moot.lab.checks.custom.loading import checker
    from moot.lab.checks.custom.run import Run, State
    from moot.lab.checks.verdicts import Evidence, Outcome, Verdict, failed, inconclusive, passed

__all__ = [  # noqa: RUF022 - in the order of the reference
    "checker",
    "Run",
    "State",
    "passed",
    "failed",
    "inconclusive",
    "Evidence",
    "Verdict",
    "Outcome",
]
_MODULES = {"checker": "custom.loading", "Run": "custom.run", "State": "custom.run"}


def __getattr__(name: str) -> object:
    """Import the exported names lazily, because every command imports this package."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"moot.lab.checks.{_MODULES.get(name, 'verdicts')}"), name)

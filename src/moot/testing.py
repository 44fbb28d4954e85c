"""Run clusters of real or simulated agents in your own tests, and judge what happened with the lab's checkers.

`LocalCluster` requires anyio. See docs/guides/testing.md for examples.
"""

from moot.common.errors import ConfigError, MootError
from moot.http.client.api import ApiClient, ApiError
from moot.lab.checks.builtin.accuracy import Accuracy
from moot.lab.checks.builtin.convergence import Convergence
from moot.lab.checks.builtin.detection import Detection
from moot.lab.checks.builtin.events import Delivery
from moot.lab.checks.builtin.exits import Exits
from moot.lab.checks.builtin.http_api import Answered
from moot.lab.checks.builtin.keys import KeyCoverage
from moot.lab.checks.builtin.membership import NeverFalls, Resurrection
from moot.lab.checks.builtin.removals import LeftStaysLeft, StaysOut, Zombie
from moot.lab.checks.builtin.responsiveness import Responsiveness
from moot.lab.checks.builtin.steps import Commands, Reached
from moot.lab.checks.builtin.traffic import Quiet
from moot.lab.checks.builtin.values import AtMost, SameValue
from moot.lab.checks.verdicts import Verdict
from moot.lab.history.history import History
from moot.lab.interpreter.result import OperationResult
from moot.lab.language.errors import ClusterError
from moot.lab.language.settings import Settings
from moot.lab.language.views import Views
from moot.lab.testing.asynchronous import LocalCluster
from moot.lab.testing.base import BaseCluster, CheckFailed, NotReached
from moot.lab.testing.options import ClusterOptions, Group, SimulatedGroup, SimulatedOptions
from moot.lab.testing.real import BlockingCluster
from moot.lab.testing.simulated import SimulatedCluster

__all__ = [  # noqa: RUF022  # grouped by purpose
    "Accuracy",
    "Answered",
    "ApiClient",
    "ApiError",
    "AtMost",
    "BaseCluster",
    "BlockingCluster",
    "CheckFailed",
    "ClusterError",
    "ClusterOptions",
    "Commands",
    "ConfigError",
    "Convergence",
    "Delivery",
    "Detection",
    "Exits",
    "MootError",
    "Group",
    "History",
    "KeyCoverage",
    "LeftStaysLeft",
    "LocalCluster",
    "NeverFalls",
    "NotReached",
    "OperationResult",
    "Quiet",
    "Reached",
    "Responsiveness",
    "Resurrection",
    "SameValue",
    "Settings",
    "SimulatedCluster",
    "SimulatedGroup",
    "SimulatedOptions",
    "StaysOut",
    "Verdict",
    "Views",
    "Zombie",
]

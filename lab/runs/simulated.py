"""Runs scenarios on simulated members in virtual time. The same seed gives the same history."""

import traceback
from collections.abc import Callable
from math import inf
from typing import Final

from moot.common.errors import MootError
from moot.gossip.faults.model import LinkFault
from moot.lab.checks.results import Crash, FailFast, Result, Trial
from moot.lab.history.history import History
from moot.lab.language.scenario import Scenario
from moot.lab.runs.nemesis import expand_random_steps
from moot.lab.runs.play import Player, timeout_of
from moot.lab.session.simulated import SimulatedSession
from moot.lab.session.simulator import check_scenario

ENGINE_BUGS: Final = (AssertionError, ArithmeticError, AttributeError, LookupError, TypeError, ValueError)


def check_in_simulator(trial: Trial) -> None:
    """Raises the MootError with which a run would end before any member starts."""
    check_scenario(expand_random_steps(trial.scenario, trial.seed))


def run(scenario: Scenario, seed: int = 0, *, wire: bool = False) -> Result:
    """Simulate a scenario and judge the run. `SimulatedBackend` describes `wire`. Raises MootError."""
    return run_on(SimulatedSession(scenario.cluster, seed, wire=wire), scenario)


def run_on(session: SimulatedSession, scenario: Scenario, *, trusted: bool = True) -> Result:
    """Like `run`, on a new session for the scenario's cluster. Unless it is `trusted`, no own checker is imported."""
    check_in_simulator(Trial(scenario, session.seed))
    player = Player(scenario, session.seed, session)
    session.start(scenario.start_within)  # if no pool forms, the protocol is at fault, and `goals-reached` fails
    player.play()
    result = player.result(timeout_of(scenario), FailFast.NEVER, trusted=trusted)
    session.end()
    return result


def run_trial(
    trial: Trial,
    baseline: LinkFault | None = None,
    cpu_limit: float = inf,
    progress: Callable[[str], None] = lambda line: None,
) -> Result:
    """Like `run`, but report exceptions in the Result. `progress` receives a line every few seconds of a long run.

    `SimulatedSession` describes the other arguments.
    """
    scenario, seed = trial

    def report(now: float) -> None:
        rest = f" of at least {scenario.least_seconds:.0f}s" if now < scenario.least_seconds else ""
        progress(f"{scenario.name} (seed {seed}): simulated {now:.1f}s{rest}")

    try:
        session = SimulatedSession(scenario.cluster, seed, baseline=baseline, cpu_limit=cpu_limit, on_progress=report)
        return run_on(session, scenario)
    except MootError as error:
        return Result(scenario, History(seed=seed), error=str(error))
    except ENGINE_BUGS as error:
        function = traceback.extract_tb(error.__traceback__)[-1].name
        crash = Crash(f"{type(error).__name__} in {function}", str(error))
        text = f"{crash}\n{traceback.format_exc()}"
        return Result(scenario, History(seed=seed), error=text, crash=crash)

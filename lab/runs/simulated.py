"""Runs scenarios on simulated members in virtual time. The same seed gives the same history."""

import traceback
from math import inf
from typing import Final

from moot.common.errors import MootError
from moot.gossip.faults.model import LinkFault
from moot.lab.checks.results import Crash, Result, Trial
from moot.lab.history.history import History
from moot.lab.language.scenario import Scenario
from moot.lab.runs.nemesis import expand_random_steps
from moot.lab.runs.play import Player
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
    result = player.result(scenario.timeout, trusted=trusted)
    session.end()
    return result


def run_trial(trial: Trial, baseline: LinkFault | None = None, cpu_limit: float = inf) -> Result:
    """Like `run`, but report exceptions in the Result. `SimulatedSession` describes the other arguments."""
    try:
        session = SimulatedSession(trial.scenario.cluster, trial.seed, baseline=baseline, cpu_limit=cpu_limit)
        return run_on(session, trial.scenario)
    except MootError as error:
        return Result(trial.scenario, History(seed=trial.seed), error=str(error))
    except ENGINE_BUGS as error:
        function = traceback.extract_tb(error.__traceback__)[-1].name
        crash = Crash(f"{type(error).__name__} in {function}", str(error))
        text = f"{crash}\n{traceback.format_exc()}"
        return Result(trial.scenario, History(seed=trial.seed), error=text, crash=crash)

"""Known symptoms. The page mentions a symptom only with the number of runs whose history shows it."""

from collections.abc import Callable
from itertools import permutations
from typing import Final, NamedTuple

from moot.lab.checks.run import Run
from moot.lab.checks.verdicts import Outcome
from moot.lab.model.history.records import Life, LifeEvent
from moot.lab.model.selectors import original_of
from moot.lab.model.views import Status, alive_in
from moot.lab.model.world import World
from moot.lab.runs.results import Result

# The roles in the scenario `zombie-after-prune`.
CUT_OFF: Final = "moot-7"
PRUNED: Final = "moot-8"


class Symptom(NamedTuple):
    """A way in which a scenario violates a checker. `matches` tells it from other violations of that checker."""

    scenario: str
    check: str
    text: str
    matches: Callable[[Run], bool]

    def is_shown_by(self, result: Result) -> bool:
        violated = {expect.name for expect, verdict in result.verdicts if verdict.outcome is Outcome.VIOLATED}
        return result.scenario.name == self.scenario and self.check in violated and self.matches(Run(result.history))


def _ends_with_running_member_leaving(run: Run) -> bool:
    end = run.at(run.end)
    return any(view.get(name) is Status.LEAVING for view in end.views.values() for name in end.running)


def _ends_with_all_alone(run: Run) -> bool:
    return all(alive_in(view) == {observer} for observer, view in run.at(run.end).views.items())


def _ends_as_one_pool(run: Run) -> bool:
    views = run.at(run.end).views
    return bool(views) and all(alive_in(view) == set(map(original_of, views)) for view in views.values())


def _ends_with_clone_rejected(run: Run) -> bool:
    end = run.at(run.end)
    replaced = {original_of(name) for name in end.running if name != original_of(name)}
    return any(replaced - alive_in(view) for view in end.views.values())


def _has_clone_that_exits(run: Run) -> bool:
    exited = [life.agent for life in run.history.of(Life) if life.what is LifeEvent.ENDED]
    return any(name != original_of(name) for name in exited)


def _ends_with_running_member_unlisted(run: Run) -> bool:
    end = run.at(run.end)
    return any(name not in view for view in end.views.values() for name in end.running)


def _views_with_pruned_member(run: Run) -> set[str]:
    """The observers that list the pruned member shortly before it starts again."""
    restart = max(life.at for life in run.history.of(Life) if life.what is LifeEvent.STARTED)
    views = run.at(restart - 1.0).views
    return {observer for observer, view in views.items() if PRUNED in view}


def _lists_forgotten_member_again(run: Run) -> bool:
    """Whether a view that had all members dropped one, and has it again at the end."""
    sizes = [len(state.views["moot-1"]) for state in run.states()]
    return min(sizes) < sizes[0] == sizes[-1]


def _ends_with_all_out_of_touch(run: Run) -> bool:
    world = World.of(run.history)
    views = [world.view(observer, subject, run.end) for observer, subject in permutations(run.members, 2)]
    return all(seen.suspected or seen.status is not Status.ALIVE for seen in views)


def _ends_without_route(run: Run) -> bool:
    views = run.at(run.end).views
    return alive_in(views["moot-1"]) == set(views) and "moot-3" not in alive_in(views["moot-2"])


SYMPTOMS: Final = (
    Symptom(
        "servers-return",
        "convergence",
        "After a partition, a healthy member stays `leaving` in some views",
        _ends_with_running_member_leaving,
    ),
    Symptom(
        "snapshot-in-outage",
        "convergence",
        "Members that restart during an outage stay alone afterwards",
        _ends_with_all_alone,
    ),
    Symptom(
        "replaced-pod",
        "convergence",
        "A member that is replaced at a new address is not accepted in time",
        _ends_with_clone_rejected,
    ),
    Symptom(
        "replaced-pod",
        "exits",
        "The replacement exits by itself",
        _has_clone_that_exits,
    ),
    Symptom(
        "reused-address",
        "reached",
        "Two clusters merge when one of them reuses an address of the other",
        _ends_as_one_pool,
    ),
    Symptom(
        "leave-twice",
        "quiet",
        "Gossip does not die down after a leave and a force-leave of the same member",
        lambda run: True,  # the checker tests exactly this
    ),
    Symptom(
        "prune-live-ghost",
        "convergence",
        "A member that is pruned while it runs stays unlisted in some views",
        _ends_with_running_member_unlisted,
    ),
    Symptom(
        "zombie-after-prune",
        "zombie",
        "The member that was cut off during a prune keeps the pruned member",
        lambda run: CUT_OFF in _views_with_pruned_member(run),
    ),
    Symptom(
        "zombie-after-prune",
        "zombie",
        "Members that were not cut off keep the pruned member",
        lambda run: bool(_views_with_pruned_member(run) - {CUT_OFF}),
    ),
    Symptom(
        "leaving-after-move",
        "convergence",
        "A server that has moved stays `leaving` in the view of one that restarts (found by `moot lab explore`)",
        _ends_with_running_member_leaving,
    ),
    Symptom(
        "leaving-after-pause",
        "convergence",
        "A server that was paused stays `leaving` in the view of one that restarts (found by `moot lab explore`)",
        _ends_with_running_member_leaving,
    ),
    Symptom(
        "forgotten-node",
        "stays-out",
        "A node that is forgotten while it runs returns by itself",
        _lists_forgotten_member_again,
    ),
    Symptom(
        "all-move",
        "convergence",
        "Members that all restart at new addresses do not find each other",
        _ends_with_all_out_of_touch,
    ),
    Symptom(
        "lost-route",
        "convergence",
        "A route that was learned by gossip does not return after an outage (by design, it is retried only once)",
        _ends_without_route,
    ),
)

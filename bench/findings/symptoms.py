"""Known findings and their symptoms. The page mentions a symptom only with the number of runs that show it."""

from collections.abc import Callable
from functools import partial
from itertools import permutations
from typing import Final, NamedTuple

from moot.lab.checks.custom.run import Run
from moot.lab.checks.results import Result
from moot.lab.checks.verdicts import Outcome
from moot.lab.history.records import Life, LifeEvent
from moot.lab.history.symptoms import Claim
from moot.lab.language.selectors import original_of
from moot.lab.language.views import Status, alive_in
from moot.lab.world.stale_entries import own_entry, stale_claim
from moot.lab.world.world import World

# The roles in the scenario `zombie-after-prune`.
CUT_OFF: Final = "moot-7"
PRUNED: Final = "moot-8"


class Symptom(NamedTuple):
    """A way in which a scenario fails a check. `matches` tells it from other failures of that check."""

    scenario: str
    check: str
    text: str
    matches: Callable[[Run], bool]

    def is_shown_by(self, result: Result) -> bool:
        failed_checks = {expect.name for expect, verdict in result.verdicts if verdict.outcome is Outcome.FAILED}
        return (
            result.scenario.name == self.scenario
            and self.check in failed_checks
            and self.matches(Run(result.history))
        )


class Finding(NamedTuple):
    """What a program's users should know. `case` describes the smallest scenario, that of the first symptom."""

    title: str
    case: str
    symptoms: tuple[Symptom, ...]


def _ends_with_running_member_leaving(run: Run) -> bool:
    end = run.at(run.end)
    return any(view.get(name) is Status.LEAVING for view in end.views.values() for name in end.running)


def _ends_with_all_alone(run: Run) -> bool:
    return all(alive_in(view) == {observer} for observer, view in run.at(run.end).views.items())


def _ends_with_left_member_in_some_views(run: Run) -> bool:
    views = run.at(run.end).views
    return 0 < sum(Status.LEFT in view.values() for view in views.values()) < len(views)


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


def _ends_with_stale_entry(claim: Claim, run: Run) -> bool:
    world = World.of(run.history)
    return any(
        stale_claim(world.view(observer, subject, run.end), own_entry(world, subject, run.end)) is claim
        for observer, subject in permutations(run.members, 2)
    )


def _ends_without_route(run: Run) -> bool:
    views = run.at(run.end).views
    return alive_in(views["moot-1"]) == set(views) and "moot-3" not in alive_in(views["moot-2"])


FINDINGS: Final = (
    Finding(
        "A healthy member can stay leaving",
        "Split five members into two and three. Wait until each side lists the other as gone, and heal the network. "
        "All five should be alive again, but some views list a running member as `leaving`.",
        (
            Symptom("servers-return", "convergence", "after a partition", _ends_with_running_member_leaving),
            Symptom(
                "leaving-after-pause",
                "convergence",
                "after a pause, in the view of a server that restarted meanwhile",
                _ends_with_running_member_leaving,
            ),
            Symptom(
                "leaving-after-move",
                "convergence",
                "after a change of address, in the view of a server that left and returned",
                _ends_with_running_member_leaving,
            ),
            Symptom(
                "leaving-after-rejoin",
                "convergence",
                "after it was pruned while it was down",
                _ends_with_running_member_leaving,
            ),
            Symptom(
                "leaving-after-force-leave",
                "convergence",
                "after a force-leave of which it has not heard",
                _ends_with_running_member_leaving,
            ),
        ),
    ),
    Finding(
        "Pruning a running member hides it",
        "Run `force-leave -prune` on one of five members while it is still running. It keeps running, but other "
        "members no longer list it. Make sure that a member is down before you prune it.",
        (
            Symptom(
                "prune-live-ghost",
                "convergence",
                "the running member stays unlisted",
                _ends_with_running_member_unlisted,
            ),
        ),
    ),
    Finding(
        "A member that misses a prune keeps the dead entry",
        "Kill one of eight members. Cut off another one for a short time, and prune the dead one meanwhile. The dead "
        "member should disappear from all views, but stays listed. After a prune, check every member's list.",
        (
            Symptom(
                "zombie-after-prune",
                "prune-removes-dead",
                "the member that was cut off lists it",
                lambda run: CUT_OFF in _views_with_pruned_member(run),
            ),
            Symptom(
                "zombie-after-prune",
                "prune-removes-dead",
                "other members list it too",
                lambda run: bool(_views_with_pruned_member(run) - {CUT_OFF}),
            ),
        ),
    ),
    Finding(
        "A member that has left can survive a prune",
        "Let one of five members leave, and prune it a minute later, on a healthy network. It should disappear from "
        "all views. But each push/pull raises the Lamport time of a member that has left, so some members take the "
        "prune for old news.",
        (
            Symptom("prune-after-leave", "prune-removes-dead", "after a leave", _ends_with_left_member_in_some_views),
            Symptom(
                "prune-after-cleanup",
                "prune-removes-dead",
                "after Nomad has cleaned up a dead server",
                _ends_with_left_member_in_some_views,
            ),
        ),
    ),
    Finding(
        "A quick replacement with the same name is not accepted",
        "Let the host of one of five members go dark. A second later, start a member with the same name at a new "
        "address, as Kubernetes does with a pod. The others should accept it, but do not list it as alive in time.",
        (
            Symptom("replaced-pod", "convergence", "the replacement stays outside", _ends_with_clone_rejected),
            Symptom("replaced-pod", "no-unexpected-exits", "the replacement exits by itself", _has_clone_that_exits),
        ),
    ),
    Finding(
        "Members that restart during an outage stay alone",
        "Cut all links between five members that have snapshots, but no addresses to join. When they list each other "
        "as failed, restart them, and heal the network. They should find each other, but a snapshot has only the "
        "members that were alive.",
        (
            Symptom(
                "snapshot-in-outage", "convergence", "each member lists only itself as alive", _ends_with_all_alone
            ),
            Symptom(
                "alone-after-restart",
                "convergence",
                "a member that was forced out tries its snapshot only once",
                lambda run: alive_in(run.at(run.end).views["moot-3"]) == {"moot-3"},
            ),
        ),
    ),
    Finding(
        "Old protocol versions survive a quick restart",
        "Start one of three members with `-protocol=4`. Kill it, and start it with `-protocol=5` before the others "
        "list it as failed. `serf members -detailed` should show version 5 everywhere, but the others still show 4. "
        "memberlist stores the new version, but notifies Serf only if the tags have changed too. Push/pulls do not "
        "correct the entry, but a change of the member's tags does.",
        (
            Symptom(
                "versions-after-restart",
                "convergence",
                "other members list the old version",
                partial(_ends_with_stale_entry, Claim.STALE_VERSIONS),
            ),
        ),
    ),
    Finding(
        "A reused incarnation hides a change of tags",
        "Change a member's tag with `serf tags` while a firewall drops UDP, so that only one peer learns the new "
        "value. Remove the firewall, restart the member with `-join` and another peer's address, and change the tag "
        "again. All views should have the second value, but the first peer ignores it: the restart has reset the "
        "incarnation, so both changes have the same one. The entry stays wrong until that peer has a push/pull with "
        "the member itself, or the member raises its incarnation again.",
        (
            Symptom(
                "tags-after-restart",
                "convergence",
                "in a pool of 20, the old tag stays for over 90 s",
                partial(_ends_with_stale_entry, Claim.STALE_TAGS),
            ),
        ),
    ),
    Finding(
        "A force-leave after a leave keeps the gossip busy",
        "Let one of four members leave, and then force it to leave as well. The gossip about that should die down, "
        "but the members keep passing it on. This affects programs that contain a Serf older than 0.9.3.",
        (
            Symptom(
                "leave-twice",
                "traffic-settles",
                "traffic stays above three times the idle rate",
                lambda run: True,  # the checker tests exactly this
            ),
        ),
    ),
    Finding(
        "A reused address merges two pools",
        "Run two separate pools. Let a member of the first one leave, and give its address to a new member of the "
        "second. The pools should stay apart.",
        (Symptom("reused-address", "goals-reached", "all members form one pool", _ends_as_one_pool),),
    ),
    Finding(
        "A forgotten replica returns",
        "Make a Valkey Cluster of six forget a replica that is still running. It should stay out, but returns when "
        "Valkey's ban of 60 s has ended.",
        (Symptom("forgotten-node", "prune-is-final", "the replica is listed again", _lists_forgotten_member_again),),
    ),
    Finding(
        "Members that all change their addresses lose each other",
        "Restart all three members of a Valkey Cluster with their old files, but at new addresses.",
        (Symptom("all-move", "convergence", "no member reaches another one", _ends_with_all_out_of_touch),),
    ),
    Finding(
        "A route does not return after an outage",
        "Two NATS servers know of each other only through a third one. Cut their link for 12 s. By design, such a "
        "route is retried only once, unless you set `connect_retries`.",
        (Symptom("lost-route", "convergence", "the two servers stay disconnected", _ends_without_route),),
    ),
)
"""Those about Serf, Nomad and Consul come first."""
SYMPTOMS: Final = tuple(symptom for finding in FINDINGS for symptom in finding.symptoms)

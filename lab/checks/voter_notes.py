"""Says what a script that has passed has done to the voters, although no check has objected."""

from collections.abc import Collection, Iterator

from moot.common.text import count, joined
from moot.lab.checks.builtin.quorum import Quorum, lost_majorities
from moot.lab.checks.context import CheckContext
from moot.lab.language.selectors import LEADER
from moot.lab.world.raft.losses import Losses
from moot.lab.world.values import PEERS


def harm_to_voters(context: CheckContext, named_checks: Collection[str]) -> Iterator[str]:
    """Yield a clause about a lost majority, unless `quorum` is named, and one about the voters that end up down."""
    if {LEADER, PEERS}.isdisjoint(context.value_names):  # most large pools thus never pay for counting votes
        return
    losses = Losses.of(context.history)
    lost = lost_majorities(context, (each for each in losses.majorities if losses.has_voters(each.count.oldest)))
    if lost and Quorum.check_name() not in named_checks:
        yield f"`quorum` was not checked, and {lost[0].text}"
    if down := [each.agent for each in losses.voters_down]:
        yield f"the run ended with {count(len(down), 'voter')} down: {joined(down)}"

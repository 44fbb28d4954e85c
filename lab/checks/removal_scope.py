"""Decides which views must show a force-leave or a prune, and for how long.

A member refutes its removal as soon as it can, so a removal stands only while the sender has no news of the member.

| the member                                       | the removal must show                                  |
| ------------------------------------------------ | ------------------------------------------------------ |
| is down                                          | in all views, until the member starts again            |
| is paused or cut off, and the sender has noticed | on the sender's side, until news can reach that side   |
| can be heard, or the sender lists it as running  | nowhere                                                |

The checkers also ignore a removal whose sender has missed the member's last restart.
"""

from collections.abc import Set
from math import inf
from typing import NamedTuple

from moot.lab.checks.context import CheckContext
from moot.lab.checks.returns import Absence
from moot.lab.history.records import RESOLUTION
from moot.lab.language.views import Status
from moot.lab.world.processes import Span
from moot.lab.world.world import Removal, World


class RemovalScope(NamedTuple):
    """During `span`, a removal must show in the views of `observers`.

    `absence` says why the member sends no news. It is None if the member can be heard, or has never had a process.
    """

    span: Span
    observers: Set[str]
    absence: Absence | None

    @property
    def without_margin(self) -> Span:
        """`span` without the moment before a resume or a heal in which the member can already be heard."""
        return Span(self.span.began, min(self.span.ended, self.absence.span.ended if self.absence else inf))


def scope_of(context: CheckContext, removal: Removal) -> RemovalScope | None:
    """The scope of a force-leave or a prune, or None if the member may refute it at once."""
    world, member = context.world, removal.member
    epoch = context.epochs.at(removal.at)
    starts = (process.began for process in world.by_member.get(member, ()) if process.began > removal.at)
    until_start = Span(removal.at, min(starts, default=inf))
    processes = world.processes_of(member, removal.at)
    if not processes:
        return scope_in_all_views(context, member, until_start)
    silence = epoch.unheard_since(removal.sender, member)
    if silence is None or not sender_has_noticed_loss(world, removal):
        return None
    side = epoch.open_links.reaching([removal.sender], epoch.awake)
    span = Span(removal.at, _first_news_at(context, side, until_start))
    absence = Absence.of_silent(context, processes[-1], Span(silence.at, span.ended))
    return RemovalScope(span, side, absence)


def scope_in_all_views(context: CheckContext, member: str, span: Span) -> RemovalScope:
    """The scope of a removal that concerns every observer. It has an absence if the member is down as it begins."""
    exited = context.epochs.at(span.began).last_exit(member)
    absence = None if exited is None else Absence.after(context.world, exited)
    return RemovalScope(span, context.world.by_agent.keys(), absence)


def sender_has_noticed_loss(world: World, removal: Removal) -> bool:
    """Whether the sender of a removal listed the member as failed or left just before."""
    before = world.view(removal.sender, removal.member, removal.at - 2 * RESOLUTION)
    return before.status in (Status.FAILED, Status.LEFT)


def _first_news_at(context: CheckContext, side: Set[str], span: Span) -> float:
    """When a side can first hear from a process that was out of its reach as `span` began, or else the span's end.

    Any such process can have news of the member. One that starts later has none, until it hears from one of them.
    """
    epochs = context.epochs.during(span)
    informed = {process for agent, process in epochs[0].up.items() if agent not in side}
    for epoch in epochs:
        sending = epoch.awake | epoch.resumed
        sources = [each.agent for each in informed if each.covers(epoch.began) and each.agent in sending]
        reached = epoch.open_links.reached_from(sources, sending | side)
        if not reached.isdisjoint(side):
            return epoch.began
        informed.update(epoch.up[agent] for agent in reached)
    return span.ended

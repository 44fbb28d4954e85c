"""The part of `convergence` that judges tags and versions."""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from math import inf

from moot.lab.checks.properties import CheckWindow, Precondition, Property, ViewProperty, WrongSpan
from moot.lab.checks.verdicts import wrong_view
from moot.lab.history.records import Seen
from moot.lab.history.symptoms import Truth
from moot.lab.world.epochs import Disturbance, Epoch
from moot.lab.world.processes import Process, Span
from moot.lab.world.stale_entries import differences, is_keeping_up, own_entries, request_behind


class MetadataIsCurrent(Property[str]):
    """An entry that is alive has the tags and versions that the member lists for itself.

    This applies whenever the property `alive` does. A change of tags begins no epoch, so each difference has its own
    deadline.
    """

    def __init__(self, alive: ViewProperty) -> None:
        super().__init__(alive.context)
        self._alive = alive

    def subjects(self, observer: str) -> Iterable[str]:
        return sorted(self.world.metadata.varying & self.world.by_member.keys())

    def precondition(self, epoch: Epoch, observer: Process, subject: str) -> Precondition:
        return self._alive.precondition(epoch, observer, subject)

    def gaps(self, observer: Process) -> Sequence[Span]:
        return self._alive.gaps(observer)

    def wrong_spans(self, window: CheckWindow, subject: str) -> Iterator[WrongSpan]:
        world, observer = self.world, window.observer.agent
        for span, claim, seen, own in differences(world, observer, subject, window.span):
            if span.ended == window.span.ended == inf and is_keeping_up(world, observer, subject, world.end):
                span = Span(span.began, world.end)  # the run would otherwise wait for one difference after another
            describe = partial(wrong_view, seen, Truth.RUNNING, claim=claim, contrast="")
            for part in span.without(self._own_list_gaps(window, subject)):
                yield WrongSpan(part, describe, self._cause(window, own, part.began))

    def _own_list_gaps(self, window: CheckWindow, member: str) -> list[Span]:
        """The times at which a member's own entry is unknown. A gap at the end of the run never ends."""
        gaps = (gap for process in window.epoch.processes_of(member) for gap in self.gaps(process))
        return [gap if gap.ended < self.world.end else Span(gap.began, inf) for gap in gaps]

    def _cause(self, window: CheckWindow, own: Seen, since: float) -> Disturbance:
        """The change behind a difference that began at `since`, when the member's own entry was `own`."""
        if own is own_entries(self.world, own.subject, window.span.began)[0]:
            change = f"the start of {own.observer}"
        elif request := request_behind(self.world, own):
            change = f"`{self.world.name_of(request.operation)}`"
        else:
            change = f"a change by {own.observer} itself"
        if since > max(own.at, window.span.began):
            return Disturbance(since, f"the difference arose, following {change}")
        return Disturbance(own.at, change)

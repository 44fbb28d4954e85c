"""Logs the problems that a program cannot see in the member list."""

import logging
import traceback
from contextlib import suppress
from typing import Any

import trio

from moot.common.rate_limit import per_subject
from moot.common.text import printable
from moot.gossip.net.event_feed import NodeEvent, PeerUnreadable, SnapshotNote, StreamRefused
from moot.gossip.serf.events import EventsDropped, LeftUnannounced, QueueBacklog
from moot.gossip.swim.events import MergeRefused, NameConflict, Paused, StreamPingOnly

REPEAT_AFTER = 60.0
"""Minimum number of seconds between two warnings of the same kind, because peers can cause any number of them."""


class _GuardedLogger(logging.LoggerAdapter[logging.Logger]):
    """Prints the errors of the program's filters and handlers, which would otherwise end the member's thread."""

    def log(self, level: int, msg: object, *args: object, **kwargs: Any) -> None:
        try:
            super().log(level, msg, *args, stacklevel=2, **kwargs)
        except BaseException:  # also the SystemExit of a handler that calls sys.exit
            if logging.raiseExceptions:
                with suppress(Exception):  # standard error may be closed
                    traceback.print_exc()


log = _GuardedLogger(logging.getLogger("moot"))


class ProblemLog:
    """A listener that logs a warning for each event that reveals a problem."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._limiter_for = per_subject(1 / REPEAT_AFTER, 1)

    def __call__(self, event: NodeEvent) -> None:
        problem = _describe(event)
        is_local = isinstance(event, SnapshotNote | EventsDropped)
        if problem and (is_local or self._limiter_for(type(event)).allow(trio.current_time())):
            log.warning("%s: %s", self._name, printable(problem))


def _describe(event: NodeEvent) -> str | None:
    match event:
        case SnapshotNote(text):
            return text
        case Paused(seconds):
            return f"could not run for {seconds:.1f} s; the process was paused, or C code held the interpreter lock"
        case PeerUnreadable(peer):
            return f"cannot decrypt the messages of {peer.host}; check `keys`"
        case StreamRefused(peer, reason):
            return f"refused a connection from {peer.host}: {reason}"
        case MergeRefused(peer, reason):
            return f"refused to merge with the pool of {peer.host}: {reason}"
        case NameConflict(known, received):
            return f"the members at {known.address} and {received.address} are both named {known.name}"
        case StreamPingOnly(member):
            return f"{member.name} responds over TCP but not over UDP; is UDP blocked?"
        case LeftUnannounced():
            return "leaving before the join has finished; the pool may list this member as failed"
        case EventsDropped(count):
            return f"gossip had no time for {count} of its events, which may be lost; send fewer or smaller events"
        case QueueBacklog(queue, _, dropped) if dropped:
            return f"the {queue} queue of gossip was full, so {dropped} of its messages were dropped"
    return None

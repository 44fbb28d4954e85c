"""A queue of received messages that gives priority to probes."""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

import trio

from moot.gossip.messages.swim import Ack, IndirectPing, Nack, PacketMessage, Ping
from moot.gossip.record import Address

URGENT: Final = frozenset({Ping, IndirectPing, Ack, Nack})
"""Messages that a peer is waiting for."""
BATCH_TIME: Final = 0.01
"""Seconds to spend on non-urgent messages before yielding to other tasks."""
BATCH_STEP: Final = 16
"""Number of messages to process before checking the clock again."""
WAITING_MAX: Final = 128
"""Maximum number of queued packets. Dropping the oldest is safe, because gossip is retransmitted."""


class MessageQueue:
    """Passes urgent messages to `handle` immediately, and others in short batches."""

    def __init__(self, handle: Callable[[Address, Sequence[PacketMessage]], None]) -> None:
        self._handle = handle
        self._waiting: deque[tuple[Address, Sequence[PacketMessage]]] = deque(maxlen=WAITING_MAX)
        self._is_behind = False
        """Whether a background task is working through a backlog."""

    def add(self, source: Address, messages: Sequence[PacketMessage], nursery: trio.Nursery) -> None:
        """Process the messages of one packet. Any backlog is handled by a task in `nursery`."""
        urgent = [message for message in messages if type(message) in URGENT]
        if urgent:
            self._handle(source, urgent)
        if len(urgent) == len(messages):
            return
        self._waiting.append((source, [message for message in messages if type(message) not in URGENT]))
        if not self._is_behind and self._process():
            self._is_behind = True
            nursery.start_soon(self._catch_up)

    def _process(self) -> bool:
        """Process queued messages for about `BATCH_TIME` seconds. Returns whether any are left."""
        waiting = self._waiting
        until = trio.current_time() + BATCH_TIME
        while waiting and trio.current_time() < until:
            source, messages = waiting.popleft()
            self._handle(source, messages[:BATCH_STEP])
            if len(messages) > BATCH_STEP:
                waiting.appendleft((source, messages[BATCH_STEP:]))
        return bool(waiting)

    async def _catch_up(self) -> None:
        """Process the remaining messages in batches, with pauses for other tasks."""
        while self._is_behind:
            await trio.sleep(BATCH_TIME)
            self._is_behind = self._process()

"""User events that a pool sends while it meets a fault, and the count of those that do not arrive."""

import time
from collections.abc import Sequence
from dataclasses import dataclass

from tests.support.networks.agents import Member

LATE_AFTER = 5.0
"""Seconds after which a delivery is late. Gossip has ended by then, so only a push/pull can bring the event."""


@dataclass
class Delivery:
    """An event that a member has not delivered yet."""

    event: str
    receiver: Member
    sent_at: float
    is_late: bool = False


class EventLedger:
    """Sends user events, and tracks their delivery on each receiver."""

    def __init__(self) -> None:
        self.sent = 0
        self.late = 0
        """Deliveries that took longer than LATE_AFTER, including those that never happened."""
        self.missing: list[Delivery] = []

    def send(self, sender: Member, receivers: Sequence[Member], payload: bytes = b"") -> str:
        """Send an event, and return its name."""
        self.sent += 1
        name = f"e{self.sent}"
        sender.send_event(name, payload)
        self.missing += [Delivery(name, receiver, time.monotonic()) for receiver in receivers]
        return name

    def update(self) -> None:
        """Look for new deliveries in the receivers' logs."""
        now = time.monotonic()
        delivered = {receiver: receiver.events() for receiver in {delivery.receiver for delivery in self.missing}}
        self.missing = [delivery for delivery in self.missing if delivery.event not in delivered[delivery.receiver]]
        for delivery in self.missing:
            if not delivery.is_late and now - delivery.sent_at > LATE_AFTER:
                delivery.is_late = True
                self.late += 1

    def excuse(self, receiver: Member) -> None:
        """Stop expecting events on a member that has ended."""
        self.missing = [delivery for delivery in self.missing if delivery.receiver is not receiver]

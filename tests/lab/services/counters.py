"""Heartbeat counters: members gossip everyone's counter, and a member whose counter stands still has failed.

This follows van Renesse, Minsky and Hayden, "A Gossip-Style Failure Detection Service".
"""

import enum
import random
import time
from typing import NamedTuple

from tests.lab.services.service import Message, Service, planted


class Bug(enum.Enum):
    FORGETS_AT_ONCE = "forgets-at-once"
    """A member is forgotten when it fails, so the next gossip about it looks new."""
    GOSSIPS_FAILED = "gossips-failed"
    """Failed members are gossiped too, and return to those who have just forgotten them."""
    EQUAL_IS_FRESH = "equal-is-fresh"
    """A counter that has not grown also counts as a sign of life."""
    NO_GENERATION = "no-generation"
    """Failed members are kept, and a restarted one has to count up to its old counter."""
    SEEDS_ONLY_ONCE = "seeds-only-once"
    """Only the first messages go to the seeds, so a long partition is permanent."""
    COUNTER_WRAPS = "counter-wraps"
    """The counter has six bits."""


BUG = planted(Bug)
FAIL_AFTER = 8.0
FORGET_AFTER = {Bug.FORGETS_AT_ONCE: FAIL_AFTER, Bug.NO_GENERATION: float("inf"), None: 12 * FAIL_AFTER}
"""This must outlast the latest packet. Otherwise old counters look new, and revive a dead member again and again."""
FANOUT = 2


class Heartbeat(NamedTuple):
    generation: int
    counter: int
    host: str


class Counters(Service):
    def __init__(self) -> None:
        super().__init__()
        generation = 0 if BUG is Bug.NO_GENERATION else time.time_ns()
        self.heartbeats = {self.name: Heartbeat(generation, 0, self.host)}
        self.grown_at = {self.name: time.monotonic()}
        self.seeds = set(self.peers)
        """Each host that a member has ever had."""

    def is_alive(self, now: float, name: str) -> bool:
        return now - self.grown_at[name] < FAIL_AFTER

    def tick(self, now: float) -> None:
        own = self.heartbeats[self.name]
        counter = (own.counter + 1) % 64 if BUG is Bug.COUNTER_WRAPS else own.counter + 1
        self.heartbeats[self.name] = own._replace(counter=counter)
        self.grown_at[self.name] = now
        for name, at in list(self.grown_at.items()):
            if now - at >= FORGET_AFTER.get(BUG, FORGET_AFTER[None]):
                del self.heartbeats[name], self.grown_at[name]

        alive = {name: beat for name, beat in self.heartbeats.items() if self.is_alive(now, name)}
        live_hosts = [beat.host for name, beat in alive.items() if name != self.name]
        targets = random.sample(live_hosts, min(FANOUT, len(live_hosts)))
        silent_hosts = list(self.seeds - {self.host, *live_hosts})
        if silent_hosts and (BUG is not Bug.SEEDS_ONLY_ONCE or counter < 5):
            targets.append(random.choice(silent_hosts))
        for host in targets:
            self.send(host, heartbeats=self.heartbeats if BUG is Bug.GOSSIPS_FAILED else alive)

    def receive(self, now: float, sender: str, message: Message) -> None:
        for name, fields in message["heartbeats"].items():
            new, old = Heartbeat(*fields), self.heartbeats.get(name)
            if name != self.name and (old is None or new > old or (new == old and BUG is Bug.EQUAL_IS_FRESH)):
                self.heartbeats[name] = new
                self.grown_at[name] = now
                self.seeds.add(new.host)

    def status(self, now: float) -> Message:
        members = self.heartbeats.items()
        return {"members": {name: {"host": beat.host, "up": self.is_alive(now, name)} for name, beat in members}}


if __name__ == "__main__":
    Counters().run()

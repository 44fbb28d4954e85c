"""A leader with a lease: a majority of a fixed set of voters grants it, and the leader keeps the member list.

The peers are the voters, as NAME=HOST. A member that is not among them only follows the leader.
"""

import enum
import random
import time
from math import inf

from tests.lab.services.service import Message, Service, planted


class Bug(enum.Enum):
    NEVER_STEPS_DOWN = "never-steps-down"
    """A leader that cannot renew its lease goes on until it hears of another one."""
    HALF_IS_ENOUGH = "half-is-enough"
    """The quorum is rounded down."""
    LEASE_OUTLASTS_GRANT = "lease-outlasts-grant"
    """The leader's lease is longer than the voters' promise."""
    CAMPAIGNS_ONCE = "campaigns-once"
    """A member that has lost an election or its lease never tries again."""
    INHERITS_FOR_GOOD = "inherits-for-good"
    """A new leader never expires a member that it has not heard from."""
    STARTS_EMPTY = "starts-empty"
    """A new leader publishes its list before the members have had time to report."""
    NEVER_READMITS = "never-readmits"
    """The leader ignores members that it has expired."""


BUG = planted(Bug)
GRANT = 5.0
"""For how many seconds a voter supports no other candidate."""
LEASE = 4 * GRANT if BUG is Bug.LEASE_OUTLASTS_GRANT else GRANT - 1.0
EXPIRY = 6.0
"""After how many seconds of silence the leader lists a member as failed."""


class Lease(Service):
    interval = 0.5

    def __init__(self) -> None:
        super().__init__()
        now = time.monotonic()
        self.hosts = dict(peer.split("=") for peer in self.peers)
        self.voters = set(self.hosts)
        self.quorum = len(self.voters) // 2 + (BUG is not Bug.HALF_IS_ENOUGH)
        self.hosts[self.name] = self.host
        self.members = {self.name: True}
        self.heard_at: dict[str, float] = {}
        self.leader = ""
        self.leader_until = 0.0
        self.granted_to = ""
        self.granted_until = now + GRANT  # an earlier process may have made a promise
        self.grants: dict[str, float] = {}
        """When this member sent the latest request that each voter has granted."""
        self.campaign_due = now + GRANT + self.backoff()

    def backoff(self) -> float:
        return random.uniform(0, len(self.voters))

    def current_leader(self, now: float) -> str:
        is_stubborn = BUG is Bug.NEVER_STEPS_DOWN and self.leader == self.name
        return self.leader if now < self.leader_until or is_stubborn else ""

    def tick(self, now: float) -> None:
        leader = self.current_leader(now)
        if leader == self.name:
            self.heard_at[self.name] = now
            self.members = {name: now - at < EXPIRY for name, at in self.heard_at.items()}
            self.broadcast(kind="request", sent=now, members=self.members, hosts=self.hosts)
        elif leader or now < self.granted_until:
            self.campaign_due = now + self.backoff() if self.campaign_due < inf else inf
        elif now >= self.campaign_due and self.name in self.voters:
            self.campaign_due = inf if BUG is Bug.CAMPAIGNS_ONCE else now + GRANT + self.backoff()
            self.broadcast(kind="request", sent=now)
        if not leader:
            self.broadcast(kind="hello")

    def broadcast(self, **message: object) -> None:
        for host in self.hosts.values():
            self.send(host, name=self.name, **message)

    def receive(self, now: float, sender: str, message: Message) -> None:
        name = message["name"]
        self.hosts[name] = sender
        if BUG is not Bug.NEVER_READMITS or self.members.get(name, True):
            self.heard_at[name] = now
        if message["kind"] == "request":
            self.on_request(now, name, message)
        elif message["kind"] == "response" and message["is_granted"] and name in self.voters:
            self.on_grant(now, name, message["sent"])

    def on_request(self, now: float, candidate: str, request: Message) -> None:
        if candidate != self.name and self.has_lost(now):  # or two candidates could take turns blocking each other
            self.grants.pop(self.name, None)
            self.granted_until = now
        is_granted = candidate == self.granted_to or now >= self.granted_until
        if is_granted:
            self.granted_to, self.granted_until = candidate, now + GRANT
        if "members" in request and candidate != self.name:
            self.leader, self.leader_until = candidate, now + GRANT
            self.members = request["members"] | {self.name: True}
            self.hosts = request["hosts"] | self.hosts
        self.send(self.hosts[candidate], name=self.name, kind="response", sent=request["sent"], is_granted=is_granted)

    def has_lost(self, now: float) -> bool:
        is_overdue = now > self.grants.get(self.name, now) + self.interval
        return self.granted_to == self.name != self.current_leader(now) and is_overdue

    def on_grant(self, now: float, voter: str, sent: float) -> None:
        self.grants[voter] = max(sent, self.grants.get(voter, sent))
        newest = sorted(self.grants.values(), reverse=True)[: self.quorum]
        if len(newest) == self.quorum and now < newest[-1] + LEASE:
            if self.current_leader(now) != self.name:
                self.take_over(now)
            self.leader, self.leader_until = self.name, newest[-1] + LEASE

    def take_over(self, now: float) -> None:
        """Give each member that was alive under the last leader time to report."""
        if BUG is Bug.STARTS_EMPTY:
            self.heard_at = {}
            return
        start = inf if BUG is Bug.INHERITS_FOR_GOOD else now
        for name, is_alive in self.members.items():
            self.heard_at[name] = start if is_alive else self.heard_at.get(name, -inf)

    def status(self, now: float) -> Message:
        leader = self.current_leader(now)
        return {"members": self.members, "leader": leader, "role": "leader" if leader == self.name else "follower"}


if __name__ == "__main__":
    Lease().run()

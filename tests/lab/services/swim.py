"""SWIM: members probe each other in turn, and gossip about suspicions, which a higher incarnation refutes."""

import enum
import random
import signal
import sys
from dataclasses import dataclass
from typing import NamedTuple

from tests.lab.services.service import Message, Service, planted


class Bug(enum.Enum):
    NEVER_RECONNECTS = "never-reconnects"
    """Failed members are never contacted again, so a partition is permanent."""
    ACCEPTS_DEATH = "accepts-death"
    """A member refutes only suspicions, and not its own death."""
    KEEPS_OLD_ADDRESS = "keeps-old-address"
    """News about a known member does not change its address."""
    TIMER_SURVIVES = "timer-survives"
    """A refutation does not cancel the timer of a suspicion."""
    TIMER_RESTARTS = "timer-restarts"
    """Each failed probe starts the timer of a suspicion again."""
    STALE_ALIVE_WINS = "stale-alive-wins"
    """`alive` overrides other states of the same incarnation."""
    ECHOES = "echoes"
    """News of a failure is passed on even if it is known."""
    LATE_ACK_CRASHES = "late-ack-crashes"
    """An acknowledgement for a probe that is over raises an exception."""


BUG = planted(Bug)
PROBE_TIMEOUT = 0.4
PROBE_INTERVAL = 1.0
SUSPICION_TIMEOUT = 6.0
SYNC_INTERVAL = 5.0
FANOUT = 3
RETRANSMISSIONS = 4
STATES = ["alive", "suspect", "failed", "left"]
"""Within one incarnation, a later state overrides an earlier one."""


class Entry(NamedTuple):
    name: str
    host: str
    incarnation: int
    state: str

    @property
    def is_live(self) -> bool:
        return self.state in ("alive", "suspect")

    def overrides(self, old: Entry) -> bool:
        if BUG is Bug.STALE_ALIVE_WINS and self.state == "alive" != old.state:
            return self.incarnation >= old.incarnation
        return (self.incarnation, STATES.index(self.state)) > (old.incarnation, STATES.index(old.state))


@dataclass
class Probe:
    target: Entry
    began: float
    is_indirect: bool = False


class Swim(Service):
    interval = 0.2

    def __init__(self) -> None:
        super().__init__()
        self.members = {self.name: Entry(self.name, self.host, 0, "alive")}
        self.suspected_at: dict[str, float] = {}
        self.news: dict[str, int] = {}
        """How many more times each member's entry is gossiped."""
        self.to_probe: list[str] = []
        self.probes: dict[int, Probe] = {}
        self.probe_due = 0.0
        self.sync_due = 0.0
        signal.signal(signal.SIGINT, lambda *_: self.leave())

    def others(self) -> list[Entry]:
        """The live members, in random order."""
        others = [entry for entry in self.members.values() if entry.is_live and entry.name != self.name]
        return random.sample(others, len(others))

    def tick(self, now: float) -> None:
        self.follow_probes(now)
        if now >= self.probe_due:
            self.probe_due = now + PROBE_INTERVAL
            self.probe(now)
        if now >= self.sync_due:
            self.sync_due = now + SYNC_INTERVAL
            self.sync()
        for name, since in list(self.suspected_at.items()):
            if now - since > SUSPICION_TIMEOUT:
                del self.suspected_at[name]
                self.merge(now, self.members[name]._replace(state="failed"))
        if self.news:
            for other in self.others()[:FANOUT]:
                self.send(other.host, kind="gossip", entries=[self.members[name] for name in self.news])
            self.news = {name: left - 1 for name, left in self.news.items() if left > 1}

    def probe(self, now: float) -> None:
        self.to_probe = [name for name in self.to_probe if self.members[name].is_live]
        self.to_probe = self.to_probe or [entry.name for entry in self.others()]
        if self.to_probe:
            target = self.members[self.to_probe.pop()]
            number = random.getrandbits(32)
            self.probes[number] = Probe(target, now)
            self.send(target.host, kind="ping", number=number, path=[], entries=[target, self.members[self.name]])

    def follow_probes(self, now: float) -> None:
        for number, probe in list(self.probes.items()):
            if now - probe.began > PROBE_INTERVAL:
                del self.probes[number]
                self.merge(now, probe.target._replace(state="suspect"))
                if BUG is Bug.TIMER_RESTARTS and probe.target.name in self.suspected_at:
                    self.suspected_at[probe.target.name] = now
            elif now - probe.began > PROBE_TIMEOUT and not probe.is_indirect:
                probe.is_indirect = True
                for helper in self.others()[:FANOUT]:
                    self.send(helper.host, kind="ping-req", number=number, target=probe.target.host)

    def sync(self) -> None:
        """Exchange all entries with a live member, with a failed one, and with a peer that is not listed."""
        failed = [entry.host for entry in self.members.values() if entry.state == "failed"]
        live = [entry.host for entry in self.others()]
        unlisted = list(set(self.peers) - {entry.host for entry in self.members.values()})
        for hosts in (live, [] if BUG is Bug.NEVER_RECONNECTS else failed, unlisted):
            if hosts:
                self.send(random.choice(hosts), kind="sync", entries=list(self.members.values()))

    def receive(self, now: float, sender: str, message: Message) -> None:
        for entry in message.get("entries", ()):
            self.merge(now, Entry(*entry))
        match message:
            case {"kind": "ping", "number": number, "path": path}:
                self.send(sender, kind="ack", number=number, path=path, entries=[self.members[self.name]])
            case {"kind": "ping-req", "number": number, "target": target}:
                self.send(target, kind="ping", number=number, path=[sender])
            case {"kind": "ack", "number": number, "path": [origin]}:
                self.send(origin, kind="ack", number=number, path=[])
            case {"kind": "ack", "number": number}:
                if number in self.probes or BUG is Bug.LATE_ACK_CRASHES:
                    del self.probes[number]
            case {"kind": "sync"}:
                self.send(sender, kind="gossip", entries=list(self.members.values()))

    def merge(self, now: float, entry: Entry) -> None:
        old = self.members.get(entry.name)
        if entry.name == self.name:
            self.refute(entry)
        elif old is None or entry.overrides(old):
            self.members[entry.name] = (
                entry._replace(host=old.host) if old and BUG is Bug.KEEPS_OLD_ADDRESS else entry
            )
            self.news[entry.name] = RETRANSMISSIONS
            if entry.state == "suspect":
                self.suspected_at[entry.name] = now
            elif BUG is not Bug.TIMER_SURVIVES:
                self.suspected_at.pop(entry.name, None)
        elif BUG is Bug.ECHOES and entry.state == "failed":
            self.news[entry.name] = RETRANSMISSIONS

    def refute(self, claim: Entry) -> None:
        own = self.members[self.name]
        if claim != own and claim.incarnation >= own.incarnation and (claim.is_live or BUG is not Bug.ACCEPTS_DEATH):
            self.members[self.name] = own._replace(incarnation=claim.incarnation + 1)
            self.news[self.name] = RETRANSMISSIONS

    def leave(self) -> None:
        for other in self.others():
            self.send(other.host, kind="gossip", entries=[self.members[self.name]._replace(state="left")])
        sys.exit()

    def status(self, now: float) -> Message:
        return {"members": [entry._asdict() for entry in self.members.values()]}


if __name__ == "__main__":
    Swim().run()

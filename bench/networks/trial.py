"""One run of a case with one program: its network, its pool and its measurements."""

import math
import random
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from bench.networks.events import EventLedger
from tests.support.networks.agents import Member, Program, all_agree, start_member
from tests.support.networks.hosts import AppliedRules, Host
from tests.support.networks.network import Network
from tests.support.processes import GOSSIP_PORT

DISCARD_PORT = 9
EVENT_INTERVAL = 1.0
POLL_INTERVAL = 0.1
QUERY_TIMEOUT = 2.0
AGREEMENT_TIMEOUT = 90.0
DETECTION_TIMEOUT = 40.0
AFTERMATH = 5.0
"""Seconds for which events continue after a case, and in which its suspicions can still become failures."""
LOST_AFTER = 120.0
"""Seconds after a trial's last event until missing events count as lost: four rounds of push/pulls."""


class InvalidTrial(Exception):
    """The trial says nothing about the program, for example because its fault did not take effect."""


@dataclass(frozen=True)
class Figure:
    """A measurement that only some cases have. Infinity stands for a timeout."""

    title: str
    value: float
    more_is_better: bool = False


@dataclass(frozen=True)
class Outcome:
    false_failures: int
    """How many times a member declared a running member failed."""
    late_events: int
    lost_events: int
    figures: Sequence[Figure]


class Trial:
    """A pool of one program's agents. While a case sleeps or waits, the first member sends an event every second."""

    def __init__(self, network: Network, program: Program) -> None:
        self.network, self.program = network, program
        self.members: list[Member] = []
        """The running members that have joined. All of them must deliver every event."""
        self._started: list[Member] = []
        self._events = EventLedger()
        self._next_event_at = 0.0
        self._figures: list[Figure] = []
        self._false_failures = 0
        self._failures_read = Counter[Member]()

    def start(
        self,
        host: Host,
        *options: str,
        name: str = "",
        bind: str = "",
        advertise: str = "",
        advertise_port: int = GOSSIP_PORT,
    ) -> Member:
        """Start an agent that joins the first one. Pass it to `admit` to make it one of the `members`."""
        seed = self._started[0] if self._started else None
        agent = start_member(
            host,
            *options,
            program=self.program,
            name=name,
            bind=bind,
            advertise=advertise,
            advertise_port=advertise_port,
            join=seed.alive()[seed.name] if seed else "",
        )
        self._started.append(agent)
        return agent

    def admit(self, *agents: Member) -> None:
        """Wait until new agents and the members all see each other. Raises InvalidTrial after a timeout."""
        everyone = [*self.members, *agents]
        if math.isinf(self.time_until(lambda: all_agree(everyone), AGREEMENT_TIMEOUT)):
            raise InvalidTrial("the pool did not form")
        self.members = everyone

    def start_pool(self, *options: str, lans: Sequence[int] = (1, 1, 2, 2)) -> list[Member]:
        """Start the members h1, h2 and so on in these LANs, and wait until the gossip of their joins has ended."""
        hosts = [self.network.add_host(number, lan) for number, lan in enumerate(lans, start=1)]
        self.admit(*(self.start(host, *options) for host in hosts))
        self.sleep(3)
        return list(self.members)

    def kill(self, member: Member) -> None:
        member.process.kill()
        self.members.remove(member)
        self._events.excuse(member)

    def leave(self, member: Member) -> None:
        """Make a member leave the pool and exit."""
        with member.rpc() as rpc:
            rpc.call("leave")
        self.kill(member)

    def time_crash(self, victim: Member) -> float:
        """Kill a member, and return the seconds until all others have declared it failed."""
        # Events would hasten the detection, because their gossip runs into the closed port.
        self._next_event_at = math.inf
        self.sleep(1 + random.random())  # also selects a random point of the probe interval
        with self.absence_of(victim):
            self.kill(victim)
            seconds = self.time_until(
                lambda: all(victim.name in member.failures() for member in self.members), DETECTION_TIMEOUT
            )
        self._next_event_at = 0.0
        return seconds

    @contextmanager
    def absence_of(self, member: Member) -> Iterator[None]:
        """A time in which a member is really gone, so that failures of it, or seen by it, are not false."""
        self._count_failures()
        yield
        self._count_failures(absent=member.name)

    def _count_failures(self, absent: str = "") -> None:
        for observer in self._started:
            new = observer.failures()[self._failures_read[observer] :]
            self._failures_read[observer] += len(new)
            self._false_failures += sum(absent not in (observer.name, subject) for subject in new)

    def send_event(self, payload: bytes = b"") -> str:
        """Send an event from the first member, and return its name."""
        return self._events.send(self.members[0], self.members, payload)

    def time_until(self, condition: Callable[[], bool], timeout: float) -> float:
        """Seconds until the condition holds, or infinity after the timeout."""
        began = time.monotonic()
        while not condition():
            now = time.monotonic()
            if now - began >= timeout:
                return math.inf
            if self.members and now >= self._next_event_at:
                self._next_event_at = now + EVENT_INTERVAL
                self._events.update()
                self.send_event()
            time.sleep(POLL_INTERVAL)
        return time.monotonic() - began

    def sleep(self, seconds: float) -> None:
        self.time_until(lambda: False, seconds)

    def record(self, title: str, value: float, *, more_is_better: bool = False) -> None:
        self._figures.append(Figure(title, value, more_is_better))

    def record_acks(self, asker: Member, title: str = "acks") -> None:
        """Send a query, and record how many members acknowledge it."""
        self.record(f"{title} of {len(self.members)}", len(asker.acks(QUERY_TIMEOUT)), more_is_better=True)

    def record_coordinates(self, observer: Member) -> None:
        """Record for how many of its peers a member has a coordinate."""
        peers = [member.name for member in self.members if member is not observer]
        self.record(f"coordinates of {len(peers)}", sum(map(observer.has_coordinate, peers)), more_is_better=True)

    def record_healing(self) -> None:
        """Record the seconds until all members see each other as alive."""
        self.record("healed, s", self.time_until(lambda: all_agree(self.members), AGREEMENT_TIMEOUT))

    def require_effect_on_datagram(self, applied: AppliedRules, destination: Host) -> None:
        """Raise InvalidTrial unless rules match a large datagram from the first member's host.

        This verifies faults that a program may avoid, for example by sending only small packets.
        """
        self.members[0].host.send_datagram(destination.ip, DISCARD_PORT, bytes(1400))
        require_packets(applied)

    def finish(self) -> Outcome:
        """Wait for the last events, and return the measurements. Raises InvalidTrial."""
        self.sleep(AFTERMATH)
        deadline = time.monotonic() + LOST_AFTER
        while self._events.missing and time.monotonic() < deadline:
            time.sleep(EVENT_INTERVAL)
            self._events.update()
        if exited := [member.name for member in self.members if not member.process.is_running()]:
            raise InvalidTrial(f"{exited[0]} has exited")
        if not self.members[0].events():
            raise InvalidTrial("the sender's own log shows no events")
        self._count_failures()
        return Outcome(self._false_failures, self._events.late, len(self._events.missing), self._figures)


def require_effect(happened: bool) -> None:
    """Raise InvalidTrial unless the fault has happened."""
    if not happened:
        raise InvalidTrial("the fault did not take effect")


def require_packets(*applied: AppliedRules) -> None:
    """Raise InvalidTrial unless some packet has matched one of these rules."""
    require_effect(any(rules.packets() for rules in applied))

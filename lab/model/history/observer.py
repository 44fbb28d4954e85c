"""From an engine's events to records, and from records to the current views."""

from collections.abc import Callable, Sequence
from hashlib import blake2b
from typing import TypeVar

from msgspec.structs import replace

from moot.gossip.faults.model import FORGED_NAMES
from moot.gossip.record import Transport
from moot.gossip.serf.events import Event, MemberChange, MemberEvent, MemberLeaving, UserEventReceived
from moot.gossip.swim import events as swim
from moot.lab.model.coverage import Coverage
from moot.lab.model.history.records import (
    EXITS,
    EventDelivered,
    Introduced,
    KeyState,
    Life,
    LifeEvent,
    Listing,
    Record,
    Refuted,
    Seen,
    Sockets,
    Value,
)
from moot.lab.model.symptoms import Claim
from moot.lab.model.values import Reporter
from moot.lab.model.views import SUSPICION_MAX, Status, host_of

R = TypeVar("R", Seen, EventDelivered)


class Observer:
    """Turns the events of one process of the agent `name` into records, and passes each record to `add`.

    The records contain the members' names in the pool, and the addresses of senders. `Interpreter.observe`
    replaces both with agent names.
    """

    def __init__(self, name: str, add: Callable[[Record], None]) -> None:
        self._name = name
        self._add = add
        self._listed: dict[str, Seen] = {}
        """The last record about each member that the agent lists."""
        self._introduced = Introduced(0.0, {})
        self._removed: set[str] = set()
        """The introduced members that the agent has removed at some time."""
        self._keys: tuple[str, ...] | None = None

    def on_introduced(self, introduced: Introduced) -> None:
        """Note that the agent lists these members, without events. The caller records this once for all of them."""
        self._introduced = introduced

    def on_event(self, at: float, event: Event) -> None:
        """Record an event of the agent's engine. Events with no matching record type are ignored."""
        match event:
            case MemberEvent():
                self._on_member_event(at, event)
            case MemberLeaving(member=member) if last := self._last(member.name):
                incarnation = max(member.record.incarnation, last.incarnation or 0)
                changed = replace(last, at=at, status=Status(member.status.value), accuser="", confirmed=0)
                self._see(replace(changed, incarnation=incarnation, ltime=member.ltime), event.origin)
            # SWIM keeps probing a pruned member, but that is not part of the view, which no longer lists it.
            case swim.MemberSuspected(member=member, source=accuser) if last := self._last(member.name):
                changed = replace(last, at=at, suspected=True, incarnation=member.incarnation)
                self._see(replace(changed, accuser=accuser, confirmed=0), event.origin)
            case swim.SuspicionLifted(member=member) if last := self._last(member.name):
                changed = replace(last, at=at, suspected=False, incarnation=member.incarnation)
                self._see(replace(changed, accuser="", confirmed=0), event.origin)
            case swim.SuspicionExpired(member=member, confirmed=confirmed) if last := self._last(member.name):
                changed = replace(last, at=at, suspected=True, incarnation=member.incarnation)
                self._see(replace(changed, confirmed=confirmed), None)
            case swim.Refutation(incarnation=incarnation, source=accuser):
                self._add(Refuted(at, self._name, incarnation, accuser))
            case UserEventReceived(event=received):
                payload = received.payload.decode(errors="replace")
                delivered = EventDelivered(at, self._name, received.name, payload, received.ltime)
                self._add(_with_sender(delivered, event.origin))

    def on_keys(self, at: float, keys: Sequence[bytes]) -> None:
        """Record the agent's keys (primary key first) if they have changed."""
        hashes = tuple(blake2b(key, digest_size=6).hexdigest() for key in keys)
        if hashes != self._keys:
            self._keys = hashes
            self._add(KeyState(at, self._name, hashes))

    def _on_member_event(self, at: float, event: MemberEvent) -> None:
        member = event.member
        status = Status.NONE if event.change is MemberChange.REAP else Status(member.status.value)
        seen = Seen(
            at,
            self._name,
            member.name,
            status,
            incarnation=member.record.incarnation,
            ltime=member.ltime,
            accuser=event.source,
            address=str(member.address),
        )
        last = self._last(member.name)
        if last is not None and status is Status.FAILED:
            seen = replace(seen, accuser=event.source or last.accuser, confirmed=last.confirmed)
        elif last is not None and status in (Status.LEFT, Status.NONE):
            # intents carry no incarnation, so the Serf layer's value may be older than the last one recorded
            seen = replace(seen, incarnation=max(member.record.incarnation, last.incarnation or 0))
        self._see(seen, event.origin)

    def _last(self, name: str) -> Seen | None:
        """The last record about a member, or None if the agent does not list it."""
        if name in self._listed:
            return self._listed[name]
        if name in self._introduced.members and name not in self._removed:
            return self._introduced.seen(self._name, name)
        return None

    def _see(self, seen: Seen, origin: swim.Origin | None) -> None:
        if seen.status is Status.NONE:
            self._listed.pop(seen.subject, None)
            if seen.subject in self._introduced.members:
                self._removed.add(seen.subject)
        else:
            self._listed[seen.subject] = seen
        self._add(_with_sender(seen, origin))


def _with_sender(record: R, origin: swim.Origin | None) -> R:
    return record if origin is None else replace(record, sender=str(origin.address), transport=origin.transport)


class Outsiders:
    """Tells the members that the cluster did not start from those that a program has invented.

    An outside agent can join on the loopback network. In namespaces, it would have to run on a member's host.
    """

    def __init__(self) -> None:
        self._is_open = False
        self._agents: set[str] = set()
        self._addresses: set[str] = set()
        self._hosts: set[str] = set()
        self.names: set[str] = set()
        """The listed members that can be real, although the cluster has not started them."""

    def apply(self, record: Record) -> None:
        if isinstance(record, Life) and record.what is LifeEvent.STARTED:
            self._is_open |= record.coverage.admits_outsiders
            self._agents.add(record.agent)
            self.names.discard(record.agent)
            if record.address:
                self._addresses.add(record.address)
                self._hosts.add(host_of(record.address))
        elif isinstance(record, Seen) and record.subject not in self._agents:
            is_beside_member = host_of(record.address) in self._hosts and record.address not in self._addresses
            if (self._is_open or is_beside_member) and record.subject not in FORGED_NAMES:
                self.names.add(record.subject)


class CurrentViews:
    """The latest view of each observer, according to the records so far."""

    def __init__(self) -> None:
        self.ever_listed: set[str] = set()
        """The members that any observer has listed so far."""
        self.outsiders = Outsiders()
        self.unreadable: set[str] = set()
        """The observers whose member lists cannot be read."""
        self._with_left: set[str] = set()
        """The programs that have shown a member as left."""
        self.transports: dict[str, tuple[Transport, ...]] = {}
        self._statuses: dict[str, dict[str, Status]] = {}
        self._suspicions: dict[str, dict[str, Seen]] = {}
        """The record with which each suspicion began, by observer and subject."""
        self._listed_at: dict[str, dict[str, str]] = {}
        """The addresses in each observer's list, unless they are still those of the introduction."""
        self._introduced_at: dict[str, str] = {}
        self._starts: dict[str, Life] = {}
        """The start of each agent that is running or paused."""
        self._addresses: dict[str, set[str]] = {}
        """All addresses that each member has had."""
        self._values: dict[str, dict[str, str | None]] = {}
        self._value_names: dict[str, set[str]] = {}
        """The names of the values that each program has reported."""

    def view(self, observer: str) -> dict[str, Status]:
        return self._statuses.setdefault(observer, {})

    def suspects(self, observer: str) -> set[str]:
        """The listed members that the observer suspects."""
        return set(self._suspicions.get(observer, ()))

    def reporter(self, agent: str) -> Reporter:
        """The values of an agent that is running."""
        start = self._starts[agent]
        unread = dict.fromkeys(sorted(self._value_names.get(start.coverage.program, ())))
        return Reporter(agent, start.pool_name, start.address, unread | self._values[agent])

    def with_shown(self, coverage: Coverage) -> Coverage:
        """A coverage that has the status `left` if the program has shown it, even if its recipe does not say so."""
        is_new = not coverage.has_left and coverage.program in self._with_left
        return replace(coverage, has_left=True) if is_new else coverage

    def outdated(self, now: float) -> dict[tuple[str, str], Claim]:
        """The entries of running members that say `alive`, but do not count as such, by observer and subject.

        They have an address that the member has left, or have been under suspicion for too long.
        """
        found = {}
        for observer, suspicions in self._suspicions.items():
            for subject, seen in suspicions.items():
                start = self._starts.get(subject)
                if start and now - max(seen.at, start.at) >= SUSPICION_MAX * start.coverage.pace:
                    found[observer, subject] = Claim.SUSPECT
        for subject, old in self._old_addresses().items():
            for observer, addresses in self._listed_at.items():
                if addresses.get(subject, self._introduced_at.get(subject)) in old:
                    found[observer, subject] = Claim.OLD_ADDRESS
        return {pair: claim for pair, claim in found.items() if self.view(pair[0]).get(pair[1]) is Status.ALIVE}

    def _old_addresses(self) -> dict[str, set[str]]:
        """The addresses that running members have left."""
        old: dict[str, set[str]] = {}
        for start in self._starts.values():
            member = start.member or start.agent
            if len(self._addresses[member]) > 1:
                old[member] = old.get(member, self._addresses[member]) - {start.address}
        return old

    def apply(self, record: Record) -> None:
        self.outsiders.apply(record)
        match record:
            case Seen():
                self._apply_seen(record)
            case Introduced(members=members):
                self.ever_listed.update(members)
                self._introduced_at |= members
                view = dict.fromkeys(members, Status.ALIVE)
                for observer in members:
                    self.view(observer).update(view)
            case Listing(agent=agent, is_readable=True):
                self.unreadable.discard(agent)
            case Listing(agent=agent):
                self.unreadable.add(agent)
            case Value(agent=agent, name=name) if agent in self._starts:
                self._values[agent][name] = record.value
                self._value_names.setdefault(self._starts[agent].coverage.program, set()).add(name)
            case Sockets(agent=agent):
                self.transports[agent] = record.transports
            case Life(agent=agent, what=LifeEvent.STARTED):
                self.unreadable.discard(agent)
                self._statuses.pop(agent, None)
                self._suspicions.pop(agent, None)
                self._listed_at[agent] = {}
                self._values[agent] = {}
                self._starts[agent] = record
                self._addresses.setdefault(record.member or agent, set()).add(record.address)
            case Life(agent=agent, what=what) if what in EXITS:
                self._starts.pop(agent, None)

    def _apply_seen(self, seen: Seen) -> None:
        if seen.status is Status.NONE:
            self.view(seen.observer).pop(seen.subject, None)
        else:
            self.view(seen.observer)[seen.subject] = seen.status
            self._listed_at.setdefault(seen.observer, {})[seen.subject] = seen.address
            self.ever_listed.add(seen.subject)
        if seen.status is Status.LEFT and seen.observer in self._starts:
            self._with_left.add(self._starts[seen.observer].coverage.program)
        suspicions = self._suspicions.setdefault(seen.observer, {})
        if not seen.suspected:
            suspicions.pop(seen.subject, None)
        elif not seen.continues_suspicion(suspicions.get(seen.subject)):
            suspicions[seen.subject] = seen

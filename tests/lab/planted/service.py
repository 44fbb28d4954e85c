"""A small membership service, with correct variants and planted bugs: `service.py VARIANT NAME HOST [PEER...]`.

Each member sends its table of heartbeats to some peers over UDP, and the newest entry for a name wins. A heartbeat is
a time on the machine's monotonic clock, so old news never looks new. `Member` is correct, and each subclass changes
one thing. The times suit a recipe with `time_factor = 0.25`.

The API has `GET /members`, `POST /join/HOST`, `POST /force-leave/NAME` and `POST /prune/NAME`. SIGINT is a leave.
Hundreds of these processes run at a time, so this file has no threads, and imports little.
"""

import json
import random
import select
import signal
import socket
import sys
import time
from contextlib import suppress
from typing import Final, Literal, NamedTuple, TypeAlias

GOSSIP_PORT: Final = 7000
HTTP_PORT: Final = 8000
READ_SIZE: Final = 65536
FANOUT: Final = 5
"""How many peers get each heartbeat directly."""
BEAT: Final = 0.2
SUSPECT_AFTER: Final = 1.2
FAILED_AFTER: Final = 2.0
FORGOTTEN_AFTER: Final = 4.0
"""Seconds between heartbeats, and the ages of a heartbeat at which its member's status changes."""
GLITCH: Final = (0.6, 2.1)
"""A temporary bug shows between these numbers of seconds after its trigger."""
ODD_ONE: Final = "moot-2"
"""The member that has a bug, if the others do not."""

Status: TypeAlias = Literal["alive", "suspect", "failed", "left", "pruned"]
View: TypeAlias = dict[str, Status]


class Entry(NamedTuple):
    host: str
    at: float
    status: Status = "alive"

    @property
    def age(self) -> float:
        return time.monotonic() - self.at

    @property
    def current_status(self) -> Status:
        if self.status != "alive" or self.age < SUSPECT_AFTER:
            return self.status
        return "suspect" if self.age < FAILED_AFTER else "failed"


class Member:
    """The protocol, without sockets."""

    def __init__(self, name: str, host: str) -> None:
        self.name = name
        self.host = host
        self.table = {name: Entry(host, time.monotonic())}
        self.seeds: set[str] = set()
        """The hosts to join, until they answer."""
        self._senders: set[str] = set()

    def beat(self, status: Status = "alive") -> set[str]:
        """Renew the member's own entry, and return the hosts that may need the table."""
        self.table[self.name] = Entry(self.host, time.monotonic(), status)
        hosts = {entry.host for entry in self.table.values() if self.is_peer(entry)} | self.seeds | self._senders
        self._senders = set()
        return hosts - {self.host}

    def is_peer(self, entry: Entry) -> bool:
        return entry.status == "alive"

    def receive(self, sender: str, table: dict[str, Entry]) -> None:
        self.seeds.discard(sender)
        if all(entry.host != sender for entry in table.values() if entry.status != "alive"):
            self._senders.add(sender)
        for name, entry in table.items():
            known = self.table.get(name)
            if known is None or self._replaces(entry, known):
                self.table[name] = entry

    def _replaces(self, entry: Entry, known: Entry) -> bool:
        """If two processes claim a name, the first one keeps it while it is alive."""
        return entry.at > known.at and (entry.host == known.host or known.current_status != "alive")

    def remove(self, name: str, status: Status) -> bool:
        """Returns whether the request is accepted. A running member refutes it with its next heartbeat."""
        if name in self.table:
            self.table[name] = Entry(self.table[name].host, time.monotonic(), status)
        return True

    def view(self) -> View:
        return {name: entry.current_status for name, entry in self.table.items() if entry.status != "pruned"}

    def host_of(self, name: str) -> str:
        return self.table[name].host

    def is_responsive(self) -> bool:
        return True


# correct variants


class Quirky(Member):
    """Lists a new member as failed at first, forgets the dead early, and refuses to remove an unknown name."""

    def __init__(self, name: str, host: str) -> None:
        super().__init__(name, host)
        self._trusted_from = {name: 0.0}

    def view(self) -> View:
        view: View = {}
        for name, status in super().view().items():
            entry = self.table[name]
            is_new = entry.at < self._trusted_from.setdefault(name, time.monotonic() + BEAT)
            if entry.age < FORGOTTEN_AFTER:
                view[name] = "failed" if is_new and status != "left" else status
        return view

    def remove(self, name: str, status: Status) -> bool:
        return name in self.table and super().remove(name, status)


class ListsOnlyLive(Member):
    def view(self) -> View:
        return {name: "alive" for name, status in super().view().items() if status in ("alive", "suspect")}


class HasNoLeft(Member):
    """This is a bug only if the recipe declares the status `left`."""

    def view(self) -> View:
        return swapped(super().view(), "left", "failed")


# planted bugs


def swapped(view: View, old: Status, new: Status) -> View:
    return {name: new if status == old else status for name, status in view.items()}


def is_in_glitch(trigger: float | None) -> bool:
    return trigger is not None and GLITCH[0] < time.monotonic() - trigger < GLITCH[1]


class Triggered(Member):
    """The base of the bugs that begin when a member fails, or when a failed member returns."""

    def __init__(self, name: str, host: str) -> None:
        super().__init__(name, host)
        self.failure_at: float | None = None
        self.return_at: float | None = None
        self.ever_failed: set[str] = set()

    def beat(self, status: Status = "alive") -> set[str]:
        hosts = super().beat(status)
        for name, entry in self.table.items():
            if entry.current_status == "failed":
                self.ever_failed.add(name)
                self.failure_at = self.failure_at or time.monotonic()
            elif name in self.ever_failed:
                self.return_at = self.return_at or time.monotonic()
        return hosts

    def healthy_peers(self) -> list[str]:
        return [name for name, entry in self.table.items() if name != self.name and entry.current_status == "alive"]


class NeverDetects(Member):
    def view(self) -> View:
        return swapped(super().view(), "failed", "alive")


class OneIsBlind(Member):
    def view(self) -> View:
        return swapped(super().view(), "failed", "alive") if self.name == ODD_ONE else super().view()


class DetectsLate(Member):
    def view(self) -> View:
        view = super().view()
        return view | {name: "alive" for name in view if self.table[name].age < 5 * FAILED_AFTER}


class Resurrects(Triggered):
    def view(self) -> View:
        return swapped(super().view(), "failed", "alive") if is_in_glitch(self.failure_at) else super().view()


class FailsHealthyMembers(Triggered):
    def view(self) -> View:
        victims = self.healthy_peers() if is_in_glitch(self.failure_at) else []
        return super().view() | dict.fromkeys(victims, "failed")


class ShowsHealthyMembersAsLeft(Triggered):
    def view(self) -> View:
        victims = self.healthy_peers() if is_in_glitch(self.failure_at) else []
        return super().view() | dict.fromkeys(victims, "left")


class DropsHealthyMember(Triggered):
    def view(self) -> View:
        victims = self.healthy_peers()[:1] if self.name == ODD_ONE and is_in_glitch(self.failure_at) else []
        return {name: status for name, status in super().view().items() if name not in victims}


class EmptiesItsList(Triggered):
    def view(self) -> View:
        return {} if is_in_glitch(self.failure_at) else super().view()


class InventsMember(Triggered):
    def view(self) -> View:
        return super().view() | {"phantom": "alive"} if is_in_glitch(self.failure_at) else super().view()

    def host_of(self, name: str) -> str:
        return super().host_of(name) if name in self.table else "192.0.2.1"


class KeepsLeftMember(Member):
    def view(self) -> View:
        return swapped(super().view(), "left", "alive")


class NeverReconnects(Member):
    def is_peer(self, entry: Entry) -> bool:
        return entry.current_status in ("alive", "suspect")


class SplitsAfterRecovery(Triggered):
    """After a failed member has returned, those with odd and even numbers declare each other failed."""

    def view(self) -> View:
        peers = self.healthy_peers() if is_in_glitch(self.return_at) else []
        return super().view() | {name: "failed" for name in peers if int(name[-1]) % 2 != int(self.name[-1]) % 2}


class KeepsSuspecting(Triggered):
    def view(self) -> View:
        return super().view() | dict.fromkeys(self.ever_failed.intersection(self.healthy_peers()), "suspect")


class FreezesItsList(Triggered):
    """One member stops updating its list once it has seen a failure."""

    _frozen: View | None = None

    def view(self) -> View:
        if self.name == ODD_ONE and self.failure_at is not None:
            self._frozen = self._frozen or super().view()
        return self._frozen or super().view()


class KeepsOldAddress(Member):
    def __init__(self, name: str, host: str) -> None:
        super().__init__(name, host)
        self._first_hosts: dict[str, str] = {}

    def host_of(self, name: str) -> str:
        return self._first_hosts.setdefault(name, super().host_of(name))


class NoUnexpectedExits(Triggered):
    def beat(self, status: Status = "alive") -> set[str]:
        if self.name == ODD_ONE and is_in_glitch(self.failure_at):
            sys.exit(0)
        return super().beat(status)


class Hangs(Triggered):
    """One member keeps gossiping, but stops answering requests."""

    def is_responsive(self) -> bool:
        return self.name != ODD_ONE or self.failure_at is None


# the process


class Server:
    def __init__(self, member: Member) -> None:
        self._member = member
        self._gossip = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._gossip.bind((member.host, GOSSIP_PORT))
        self._gossip.setblocking(False)
        self._listener = socket.create_server((member.host, HTTP_PORT))
        self._clients: list[socket.socket] = []

    def run(self) -> None:
        """Serve until SIGINT, and then leave."""
        beat_at = 0.0
        with suppress(KeyboardInterrupt):
            while True:
                sockets = [self._gossip, self._listener, *self._clients]
                readable, _, _ = select.select(sockets, [], [], max(0.0, beat_at - time.monotonic()))
                self._read_tables()
                if time.monotonic() >= beat_at:
                    beat_at = time.monotonic() + BEAT
                    self._send_table("alive")
                for ready in readable:
                    if ready is self._listener:
                        self._clients.append(ready.accept()[0])
                    elif ready is not self._gossip:
                        self._serve(ready)
        self._send_table("left")

    def _send_table(self, status: Status) -> None:
        hosts = list(self._member.beat(status))
        if status == "alive" and len(hosts) > FANOUT:
            hosts = random.sample(hosts, FANOUT)
        packet = json.dumps(self._member.table).encode()
        for host in hosts:
            with suppress(OSError):
                self._gossip.sendto(packet, (host, GOSSIP_PORT))

    def _read_tables(self) -> None:
        with suppress(BlockingIOError):
            while True:
                packet, (sender, _) = self._gossip.recvfrom(READ_SIZE)
                with suppress(ValueError):  # the packet is not from this service
                    self._member.receive(sender, {name: Entry(*row) for name, row in json.loads(packet).items()})

    def _serve(self, client: socket.socket) -> None:
        """Requests are small and have no body, so one read gets a whole one."""
        with suppress(ConnectionError):
            if request := client.recv(READ_SIZE):
                if self._member.is_responsive():
                    code, body = self._respond(request.decode().split()[1])
                    client.sendall(f"HTTP/1.1 {code} \r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
                return
        self._clients.remove(client)
        client.close()

    def _respond(self, path: str) -> tuple[int, str]:
        member = self._member
        match path.split("/")[1:]:
            case ["members"]:
                view = member.view()
                rows = [{"name": name, "host": member.host_of(name), "status": view[name]} for name in view]
                return 200, json.dumps(rows)
            case ["join", host]:
                member.seeds.add(host)
                return 200, ""
            case ["force-leave" | "prune" as verb, name]:
                is_accepted = member.remove(name, "pruned" if verb == "prune" else "left")
                return (200, "") if is_accepted else (404, "there is no such member")
            case _:
                return 404, "there is no such path"


def main(variant: str, name: str, host: str, *peers: str) -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)
    member: Member = globals()[variant](name, host)
    member.seeds.update(peer.partition(":")[0] for peer in peers)
    Server(member).run()


if __name__ == "__main__":
    main(*sys.argv[1:])

"""Golden scripts of Swim. tests/gossip/golden/test_scripts.py describes the format. The commands are:

members NAME…                members become known as alive with incarnation 1
receive MESSAGE              a packet with `alive b=2`, `suspect b=1 by c`, `dead b=1 by b`
push-pull NAME=INC:STATUS …  a peer's push/pull with these entries
run SECONDS                  time passes
leave                        the local member leaves
show                         print the table
"""

from collections.abc import Iterator

from moot.gossip.address import Address
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.swim import Alive, Dead, IndirectPing, PacketMessage, Ping, PushPull, Suspect
from moot.gossip.swim.events import (
    MemberForgotten,
    MemberGone,
    MemberJoined,
    MemberSuspected,
    ProbeFailed,
    Refutation,
    SuspicionExpired,
    SuspicionLifted,
)
from tests.support.swim import BroadcastFinished, Opened, Sent, SwimDriver, address


class SwimScript:
    """Runs commands against a Swim named `me`."""

    def __init__(self) -> None:
        self._node = SwimDriver(push_pull_interval=3600.0)
        self._addresses = {"me": address(1)}

    def run(self, command: str) -> Iterator[str]:
        """Run a command and describe its effects."""
        node, swim = self._node, self._node.swim
        node.log.clear()
        health = swim.health_score
        match command.split():
            case ["members", *names]:
                node.receive(*(Alive(self._member(f"{name}=1")) for name in names))
            case ["receive", "alive", entry]:
                node.receive(Alive(self._member(entry)))
            case ["receive", kind, entry, "by", source]:
                name, inc = entry.split("=")
                node.receive((Suspect if kind == "suspect" else Dead)(int(inc), name, source))
            case ["push-pull", *entries]:
                node.request(PushPull(True, [self._member(entry) for entry in entries]))
            case ["run", seconds]:
                node.run(float(seconds))
            case ["leave"]:
                node.leave()
            case _:
                assert command == "show"
                for member in sorted(swim.members, key=lambda member: member.name):
                    yield f"{member.name}={member.incarnation} {member.status.name.lower()}"
        yield from map(self._effect, node.log)
        if swim.health_score != health:
            yield f"health {health} → {swim.health_score}"

    def _member(self, entry: str) -> Member:
        name, _, rest = entry.partition("=")
        inc, _, status = rest.partition(":")
        at = self._addresses.setdefault(name, address(len(self._addresses) + 1))
        return Member(name, at, int(inc), SwimStatus[status.upper() or "ALIVE"])

    def _name(self, at: Address) -> str:
        return next(name for name, known in self._addresses.items() if known == at)

    def _message(self, message: PacketMessage) -> str:
        match message:
            case Ping(node=node):
                return f"ping {node}"
            case IndirectPing(node=node):
                return f"indirect-ping {node}"
            case Alive(member=member):
                return f"alive {member.name}={member.incarnation}"
            case Suspect() | Dead():
                kind = type(message).__name__.lower()
                return f"{kind} {message.node}={message.incarnation} by {message.source}"
        return type(message).__name__.lower()

    def _effect(self, effect: object) -> str:
        match effect:
            case Sent(to, messages):
                return f"sends {self._name(to)}: {', '.join(map(self._message, messages))}"
            case Opened(to, first):
                return f"dials {self._name(to)}: {type(first).__name__.lower()}"
            case MemberJoined(member=member):
                return f"* {member.name} joined"
            case MemberGone(member=member, source=source):
                return f"* {member.name} is declared {member.status.name.lower()} by {source}"
            case MemberSuspected(member=member, source=source):
                return f"* {member.name} is suspected by {source}"
            case SuspicionExpired(member=member, confirmed=confirmed):
                return f"* suspicion of {member.name} expires with {confirmed} confirmations"
            case SuspicionLifted(member=member):
                return f"* {member.name} is no longer suspected"
            case MemberForgotten(member=member):
                return f"* {member.name} is removed"
            case Refutation(incarnation=incarnation, source=source):
                return f"* message from {source} refuted with me={incarnation}"
            case ProbeFailed(member, expected, received):
                return f"* probe of {member.name} failed, {received} of {expected} nacks"
            case BroadcastFinished(timed_out=False):
                return "* broadcast finished"
        return repr(effect)

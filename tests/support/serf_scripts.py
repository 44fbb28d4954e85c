"""Golden scripts of Serf. tests/gossip/golden/test_scripts.py describes the format. The commands are:

alive NAME=INC …                  members announce themselves
dead NAME | left NAME             a dead message from another member, or from the member itself
answers NAME                      the member acknowledges its pings
receive join NAME LTIME           a join intent by gossip
receive leave NAME LTIME [prune]  a leave intent by gossip
receive event LTIME TEXT          a user event by gossip
push-pull NAME=LTIME[:left] …     a peer's push/pull with these Lamport times; clock=N is its clock
force-leave NAME [prune] | leave | join NAME
run SECONDS                       time passes for Serf; Swim's timers do not fire
gossip                            print the queued messages for one packet
show                              members as NAME STATUS @LTIME, and the clock
"""

from collections.abc import Iterator

from moot.gossip.errors import CommandError
from moot.gossip.messages.serf import JoinIntent, LeaveIntent
from moot.gossip.serf.events import CommandDone, MemberEvent, MemberLeaving, UserEventReceived
from moot.gossip.serf.members import MemberStatus
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import JoinDone
from tests.support.serf import SerfDriver, push_pull
from tests.support.swim import QUIET, Opened, member


class SerfScript:
    """Runs commands against a Serf named `me`."""

    def __init__(self) -> None:
        self._node = SerfDriver(swim_config=QUIET)

    def run(self, command: str) -> Iterator[str]:
        """Run a command and describe its effects."""
        self._node.log.clear()
        try:
            yield from self._run(self._node, command)
        except CommandError as error:
            yield f"refused: {error}"
        yield from filter(None, map(self._effect, self._node.log))

    def _run(self, node: SerfDriver, command: str) -> Iterator[str]:
        match command.split():
            case ["alive", *entries]:
                for name, inc in (entry.split("=") for entry in entries):
                    node.alive(name, inc=int(inc))
            case ["dead", name]:
                node.dies(name)
            case ["answers", name]:
                node.answers(name)
            case ["left", name]:
                node.leaves(name)
            case ["receive", "join", name, ltime]:
                node.join_intent(name, int(ltime))
            case ["receive", "leave", name, ltime, *prune]:
                node.leave_intent(name, int(ltime), bool(prune))
            case ["receive", "event", ltime, name]:
                node.event(int(ltime), name)
            case ["push-pull", *entries]:
                self._push_pull(entries)
            case ["force-leave", name, *prune]:
                node.serf.force_leave(node.now, name, bool(prune))
            case ["leave"]:
                node.serf.leave(node.now)
            case ["join", name]:
                node.serf.join(node.now, [member(name).address])
            case ["run", seconds]:
                node.run(float(seconds), *(kind for kind in Timer if kind >= Timer.BROADCAST_TIMEOUT))
            case ["gossip"]:
                yield from (f"broadcasts {self._intent(body)}" for body in node.gossip())
            case _:
                assert command == "show"
                yield from (f"{listed.name} {listed.status.value} @{listed.ltime}" for listed in node.serf.members())
                yield f"clock {node.clock()}"

    def _push_pull(self, entries: list[str]) -> None:
        ltimes: dict[str, int] = {}
        left = []
        for entry in entries:
            name, _, rest = entry.partition("=")
            ltime, _, status = rest.partition(":")
            ltimes[name] = int(ltime)
            if status:
                left.append(name)
        clock = ltimes.pop("clock", 1)
        self._node.sync(push_pull(ltimes, left=left, ltime=clock))

    def _intent(self, body: object) -> str:
        match body:
            case JoinIntent(ltime=ltime, node=node):
                return f"join {node} @{ltime}"
            case LeaveIntent(ltime=ltime, node=node, prune=prune):
                return f"leave {node} @{ltime}" + (" prune" if prune else "")
        raise AssertionError(body)

    def _effect(self, effect: object) -> str | None:
        """Describe an effect, unless it only concerns Swim."""
        match effect:
            case MemberEvent(change=change, member=listed):
                return f"* {change.value} {listed.name}"
            case MemberLeaving(member=listed):
                leaving = listed.status is MemberStatus.LEAVING
                return f"* {listed.name} is leaving" if leaving else f"* {listed.name} is alive again"
            case CommandDone(error=error):
                return f"* done: {error or 'ok'}"
            case Opened() | UserEventReceived() | JoinDone():
                return repr(effect)
        return None

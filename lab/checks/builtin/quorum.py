"""The checkers for runbooks, which must cost the servers neither their majority nor their leader."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise
from math import inf
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from moot.common.text import count
from moot.lab.checks.checker import Checker
from moot.lab.checks.context import CheckContext
from moot.lab.checks.verdicts import Evidence, Verdict, failed, not_yet_due, nothing_to_judge, passed, took
from moot.lab.history.capabilities import Observable
from moot.lab.history.records import RESOLUTION, Command, FaultBegan, Life, LifeEvent, Record
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language import operations as op
from moot.lab.language.amounts import Seconds
from moot.lab.language.selectors import LEADER
from moot.lab.world.epochs import Epoch
from moot.lab.world.processes import Process
from moot.lab.world.quorum import LostMajority, blocks_raft, lost_majorities, place_of

_SYMPTOM: Final = Symptom("", LEADER, Truth.CONNECTED, Claim.EMPTY)


class Quorum(Checker):
    """A majority of the servers always runs and is connected, except for less than `within` seconds in a row.

    This judges a runbook by what the lab has done, not by what the servers report. It fails at `restart all`, or when
    two of three servers are down, and names that step. On real members, the run then ends at once.

    As in Raft, only a majority admits or removes a server, and a cut of UDP or of the port `gossip` does no harm. A
    new or `fresh` server counts once it reports its vote. moot's agents report none, so they count after `voters=N`,
    or 20 s.
    """

    within: Seconds = 0.0

    def judge(self, context: CheckContext) -> Verdict:
        losses, end = lost_majorities(context.world), context.world.end
        limit = self.within if self.given.get("within") else 0.0  # a stall can prolong a loss, but not cause one
        if late := [each for each in losses if min(each.span.ended, end) - each.span.began >= limit]:
            return failed("the servers lost their majority", [_evidence(context, each, limit) for each in late])
        if lasting := [each.span.began for each in losses if each.span.ended == inf]:
            return not_yet_due("the run ended without a majority", min(lasting) + limit + context.polling)
        if not (context.world.commands or len(context.epochs.all) > 1):
            return nothing_to_judge("nothing has endangered the majority. Add a step, or remove this check.")
        longest = max((each.span.seconds for each in losses), default=0.0)
        return passed(f"no majority for at most {took(longest)}" if losses else "the majority held", longest=longest)


def _evidence(context: CheckContext, loss: LostMajority, limit: float) -> Evidence:
    began, ended = loss.span
    command = _command_behind(context, loss)
    cause = (
        f"`{context.world.name_of(command.operation)}`"
        if command
        else context.with_shortest(0.0).epochs.at(began).disturbance.text
    )
    length = "until the end" if ended == inf else f"for {took(ended - began) if ended > began else 'a moment'}"
    length += f" (limit: {took(limit)})" if limit else ""
    return Evidence(began, f"the majority was lost {length}: after {cause}, {loss}", command, _SYMPTOM)


def _command_behind(context: CheckContext, loss: LostMajority) -> Command | None:
    """The operation that cost the majority, or None after a crash. Several simulated ones can have the same time."""
    world, at, missing = context.world, loss.span.began, loss.size // 2 + 1 - loss.connected
    place = loss.server.start.location
    servers = {agent for agent, each in world.latest.items() if each.votes and each.start.location == place}
    found = None
    commands = reversed(world.commands_during(at - RESOLUTION, at + RESOLUTION))
    # Commands are in the order of their ends, but a leave goes on long after it has taken effect.
    is_leave_last = _is_leave_last(context.history.records, at)
    for command in sorted(commands, key=lambda each: isinstance(each.operation, op.Leave) != is_leave_last):
        operation = command.operation
        if isinstance(operation, op.Kill | op.Pause | op.Restart | op.Move | op.Leave):
            if stopped := servers.intersection(operation.members):
                found, missing = command, missing - len(stopped)
        elif isinstance(operation, op.Fault) and blocks_raft(world, operation):
            found, missing = command, 0
        if missing <= 0:
            break
    return found


def _is_leave_last(records: Sequence[Record], at: float) -> bool:
    """Whether a leave began after all else that has stopped or cut off a member at this time."""
    first, last = (bisect_right(records, at + side, key=attrgetter("at")) for side in (-RESOLUTION, RESOLUTION))
    for record in reversed(records[first:last]):
        if isinstance(record, FaultBegan | Life):
            return isinstance(record, Life) and record.what is LifeEvent.LEAVING
    return False


class RegainsLeader(Checker):
    """If a run ends without faults, and with as many servers as it began with, they report a leader.

    The recipes of Nomad and Consul have this check. It fails if a quorum is lost for good, as when two of three
    servers are replaced at once. Each region that had a leader gets `within` seconds after the last disturbance.
    """

    within: Seconds = 60.0

    def needs(self) -> list[Observable]:
        return [Observable.VALUES]

    def judge(self, context: CheckContext) -> Verdict:
        last = context.epochs.last
        judged = list(_restored_servers(context)) if last.is_calm else []
        if not judged:
            return nothing_to_judge(
                "no servers had a leader, and ended without faults and at their full number. "
                "Repair the faults and replace the servers, or remove this check."
            )
        leaderless = [servers for servers in judged if _lack_leader(servers)]
        if not leaderless:
            # A leader says nothing about membership, so a default check must not pass a run for it.
            return replace(passed("the servers ended with a leader"), is_vacuous=True)
        evidence = []
        for servers in leaderless:
            since = max(last.began, *map(_last_followed_at, servers))
            if context.world.end <= (deadline := since + self.within + context.polling):
                return not_yet_due("the run ended while no server reported a leader", deadline)
            text = (
                f"{count(len(servers), 'server')}{place_of(servers[0])} ran, but none reported a leader "
                f"{took(context.world.end - last.began)} after {last.disturbance.text} (limit: {took(self.within)})"
            )
            evidence.append(Evidence(last.began, text, symptom=_SYMPTOM))
        return failed("the servers ended without a leader", evidence)


def _restored_servers(context: CheckContext) -> Iterator[list[Process]]:
    """Yield the servers that run at the end, for each place that has no fewer than when it first had a leader."""
    led_since: dict[tuple[str, str], float] = {}
    for process in context.processes:
        if process.votes and (first := next((each for each in process.values.get(LEADER, ()) if each.text), None)):
            place = process.program, process.start.location
            led_since[place] = min(first.at, led_since.get(place, inf))

    def servers_in(epoch: Epoch, place: tuple[str, str]) -> list[Process]:
        return [each for each in epoch.up.values() if each.votes and (each.program, each.start.location) == place]

    for place, since in led_since.items():
        servers = servers_in(context.epochs.last, place)
        if servers and len(servers) >= len(servers_in(context.epochs.at(max(since, context.world.ready_at)), place)):
            yield servers


def _lack_leader(servers: Sequence[Process]) -> bool:
    return not any(server.values[LEADER][-1].text for server in servers if LEADER in server.values)


def _last_followed_at(server: Process) -> float:
    """When a server that reports no leader stopped doing so, or `-inf` if it never had one."""
    values = server.values.get(LEADER, [])
    return max((after.at for before, after in pairwise(values) if before.text), default=-inf)

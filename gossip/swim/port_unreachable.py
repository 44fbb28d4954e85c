"""Port-unreachable detection: a member has crashed if its host reports that nothing listens at its address.

A host answers a UDP packet to a closed port with ICMP "port unreachable", and refuses TCP connections. A single
report may be late or forged, or apply to only one transport, so it merely starts a check: we probe the member
immediately and try the other transport. If both UDP and TCP are refused, we ask others to ping the member, wait
briefly in case it is restarting, and try again. If both are refused again, the crash is proven. Any ack ends the
check, even a relayed one. A member therefore cannot be removed by a firewall that rejects only our traffic, or by an
attacker who can send forged packets only to us.

An alive message that moves a name to another address starts a check, too. The move is accepted if nothing listens at
the old address, or if the member left and does not answer there. If the member is recorded as dead or left, an ack
alone does not block the move, since an agent that changed its address may still answer at the old one. To block the
move, the member must also refute its recorded status.

Deviation: memberlist ignores these reports and waits for a failed probe and the suspicion timeout, about 10 s with
100 members. We announce the crash sooner, with a normal dead message. Also, memberlist makes a crashed member wait
30 s before it can change its address, but lets a member that left move without any check. An attacker can therefore
remove a live member from a memberlist pool by forging a leave and then a move.
"""

import enum
from collections.abc import Iterator
from functools import partial

from moot.gossip.rate_limit import RateLimiter
from moot.gossip.record import MAPPED_IPV4, Address, Transport
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import CrashProven, NameConflict
from moot.gossip.swim.member_state import MemberStates
from moot.gossip.swim.members import Member, Status
from moot.gossip.swim.messages import Ack, Alive, Dead, Ping, StreamMessage, Suspect
from moot.gossip.swim.probe import Prober
from moot.gossip.swim.state import SwimState

PAUSE = 0.2
"""Minimum pause between a check's two attempts, in seconds. Gives a restarting process time to reopen its port."""
PAUSE_FRACTION = 0.4
"""The pause lasts at least this fraction of the probe timeout, so that relayed acks arrive in time on a WAN."""
CHECKS_MAX = 32
"""Maximum number of addresses that are checked at a time. Any other crashes are left to ordinary probes."""
MOVES_MAX = 256
"""Address changes are ignored while this many checks are running. Later push/pulls repeat the ignored changes."""
REPORTS_MAX = 32
"""Maximum number of reports examined per second. Reports can be forged, and each requires a table search."""
IGNORE_AFTER_RELAY = 60.0
"""How long to ignore reports about an address that refused us but answered other members, in seconds."""
REFUTE_TIME = 3.0
"""Seconds allowed for a member to refute a claim that it died or left. After that, its address may change."""
IGNORE_AFTER_CRASH = 10.0
"""How many seconds to ignore reports about a crashed member's address, so that forgeries cannot make it flap."""


class Stage(enum.Enum):
    FIRST = enum.auto()
    PAUSE = enum.auto()
    SECOND = enum.auto()
    ANSWERED = enum.auto()
    """The member is recorded as dead or left, but its old address answered. We are waiting for a refutation."""


class PortCheck:
    """One address that is being checked. All its pings, direct or indirect, have the sequence number `seq`."""

    def __init__(self, member: Member, seq: int) -> None:
        self.address = member.address.plain
        self.member = member
        self.moved: Member | None = None
        """The record with the new address, if an address change is being checked."""
        self.seq = seq
        self.stage = Stage.FIRST
        self.refused: set[Transport] = set()
        """The transports that were refused in this stage."""
        self.timer = 0


class UnreachablePorts:
    """Checks addresses that refused a packet or connection, and the old addresses of members that moved."""

    def __init__(self, state: SwimState, member_states: MemberStates, prober: Prober) -> None:
        self._state = state
        self._member_states = member_states
        self._prober = prober
        self.checks: dict[Address, PortCheck] = {}
        """Running checks, keyed by address; nearly always empty."""
        self._ignored: dict[Address, float] = {}
        """The time until which reports about an address are ignored."""
        self._answered: dict[Address, float] = {}
        """For each address, the time until which its member is assumed reachable and may not change address."""
        self._reports = RateLimiter(REPORTS_MAX, REPORTS_MAX)
        self._cleanups = RateLimiter(1.0, 1)
        member_states.on_moved = self.on_moved

    def on_refused(self, now: float, to: Address, transport: Transport) -> None:
        """Handle a report that nothing listens at `to`, after we sent a packet or tried to connect."""
        if self._state.config.crash_evidence == "off" or self._state.leaving:
            return
        to = to.plain
        check = self.checks.get(to)
        if check is None:
            member = self._find_member(now, to)
            if member is None:
                return
            self._state.counters.refusals += 1
            self._prober.probe_soon(now, member)
            check = self._start(member)
            self._ping(check, "stream" if transport == "packet" else "packet")
        check.refused.add(transport)
        if len(check.refused) < 2:
            return
        if check.stage is Stage.FIRST:
            check.stage = Stage.PAUSE
            self._set_timer(check, max(PAUSE, PAUSE_FRACTION * self._state.config.probe_timeout))
            self._prober.send_indirect_pings(now, check.member, check.seq, nacks=False)
        elif check.stage is Stage.SECOND:
            self._report_crash(now, check)

    def on_moved(self, now: float, known: Member, received: Member) -> bool:
        """Handle a member that was announced at a new address. Returns whether its old address is being checked."""
        state = self._state
        can_prove_crash = state.config.crash_evidence == "fail" and state.delegate.allows_crash_evidence(known)
        if state.leaving or (known.status is not Status.LEFT and not can_prove_crash):
            return False
        address = known.address.plain
        if address not in self.checks:
            if len(self.checks) >= MOVES_MAX or self._answered.get(address, 0.0) > now:
                return False
            self._ping(self._start(known), "packet", "stream")
        self.checks[address].moved = received
        return True

    def discard(self) -> None:
        """Discard all checks after a pause of this process."""
        for check in self.checks.values():
            self._state.timers.cancel(check.timer)
        self.checks.clear()

    def _on_timer(self, check: PortCheck, now: float) -> None:
        """Start the second attempt of a check, or end a check that has timed out."""
        if check.stage is Stage.PAUSE:
            check.stage = Stage.SECOND
            check.refused.clear()
            self._ping(check, "packet", "stream")
            return
        moved = check.member.status is Status.LEFT
        if check.stage is Stage.ANSWERED:
            known = self._state.members.get(check.member.name)
            moved = known is None or not known.is_live  # the member did not refute its recorded status
        if moved:
            self._accept_move(now, check)
        else:
            self._end(now, check, self._state.config.probe_interval)

    def on_ack(self, now: float, source: Address, ack: Ack) -> bool:
        """Handle an ack if it answers one of the running checks. Returns whether it does."""
        for check in self.checks.values():
            if check.seq == ack.seq:
                direct = source.plain == check.address
                self._on_answer(now, check, self._state.config.probe_interval if direct else IGNORE_AFTER_RELAY)
                return True
        return False

    def on_packet(self, now: float, source: Address) -> None:
        """Stop checking an address that has sent us a packet, unless an address change is pending."""
        check = self.checks.get(source.plain)
        if check is not None and check.moved is None:
            self._end(now, check, self._state.config.probe_interval)

    def _on_stream_end(self, address: Address, now: float, reply: StreamMessage | None, reason: str) -> None:
        """Handle the result of a TCP ping. Refused connections have already been reported to `on_refused`."""
        check = self.checks.get(address)
        if reply is not None and check is not None:
            self._on_answer(now, check, self._state.config.probe_interval)

    def _find_member(self, now: float, to: Address) -> Member | None:
        """The member to check after a first report; None if the report is ignored or no member has that address."""
        if self._ignored.get(to, 0.0) > now or not self._reports.allow(now):
            return None
        under_way = sum(check.moved is None for check in self.checks.values())
        if under_way >= CHECKS_MAX or self._prober.relays_to(to):
            return None  # relays leave the check to the requester, so that checks do not trigger further checks
        member = next(self._members_at(to), None)
        if member is None:
            self._ignore(now, to, self._state.config.probe_interval)
        return member

    def _on_answer(self, now: float, check: PortCheck, ignore: float) -> None:
        """End the check after an answer. If the member is recorded as dead or left, wait for a refutation instead."""
        if check.moved is None or check.member.is_live:
            self._end(now, check, ignore)
        elif check.stage is not Stage.ANSWERED:
            check.stage = Stage.ANSWERED
            self._set_timer(check, REFUTE_TIME)

    def _start(self, member: Member) -> PortCheck:
        check = PortCheck(member, self._state.next_seq())
        self.checks[check.address] = check
        return check

    def _ping(self, check: PortCheck, *transports: Transport) -> None:
        """Ping the address. If the member is recorded as dead or left, attach a dead message for it to refute."""
        state, member = self._state, check.member
        self._set_timer(check, max(PAUSE, state.config.probe_timeout))
        if "packet" in transports:
            ping = Ping(check.seq, member.name, state.me.address, state.name)
            source = member.name if member.status is Status.LEFT else state.name
            dead = (Dead(member.incarnation, member.name, source),) if not member.is_live else ()
            state.send(member.address, ping, *dead)
        if "stream" in transports:
            on_end = partial(self._on_stream_end, check.address)
            state.ping_by_stream(member, check.seq, state.config.probe_timeout, on_end)

    def _report_crash(self, now: float, check: PortCheck) -> None:
        """Report the members at an address as crashed, after both transports were refused twice."""
        state, me = self._state, self._state.name
        for member in list(self._members_at(check.address)):
            state.counters.crashes_proven += 1
            self._prober.abandon(now, member.name)
            state.delegate.on_event(now, CrashProven(member))
            if state.config.crash_evidence == "fail":
                self._member_states.apply_dead(now, Dead(member.incarnation, member.name, me))
            else:
                self._member_states.apply_suspect(now, Suspect(member.incarnation, member.name, me))
        self._accept_move(now, check)

    def _accept_move(self, now: float, check: PortCheck) -> None:
        """End the check, and accept the pending address change, if any."""
        moved, check.moved = check.moved, None
        self._end(now, check, IGNORE_AFTER_CRASH)
        if moved is not None:
            self._member_states.apply_alive(now, Alive(moved), vacated=True)

    def _set_timer(self, check: PortCheck, after: float) -> None:
        self._state.timers.cancel(check.timer)
        check.timer = self._state.timers.set(after, partial(self._on_timer, check), Timer.PORT_CHECK)

    def _end(self, now: float, check: PortCheck, ignore: float) -> None:
        """End the check, and ignore reports about its address for `ignore` seconds."""
        self._state.timers.cancel(check.timer)
        del self.checks[check.address]
        self._ignore(now, check.address, ignore)
        if check.moved is not None:
            self._answered[check.address] = now + ignore
            self._state.delegate.on_event(now, NameConflict(check.member, check.moved))

    def _ignore(self, now: float, to: Address, seconds: float) -> None:
        """Ignore reports about an address for a while. Also drops expired entries, at most once per second."""
        if self._cleanups.allow(now):
            self._ignored = {address: until for address, until in self._ignored.items() if until > now}
            self._answered = {address: until for address, until in self._answered.items() if until > now}
        self._ignored[to] = now + seconds

    def _members_at(self, to: Address) -> Iterator[Member]:
        """Other members at that address whose state a proven crash would change."""
        state = self._state
        worst = Status.SUSPECT if state.config.crash_evidence == "fail" else Status.ALIVE
        mapped = Address(MAPPED_IPV4 + to.ip, to.port)
        for member in state.members:
            is_there = member.address in (to, mapped) and member.name != state.name
            if is_there and member.status <= worst and state.delegate.allows_crash_evidence(member):
                yield member

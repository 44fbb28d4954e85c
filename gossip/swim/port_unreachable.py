"""Port-unreachable detection: a member has crashed if its host keeps reporting that nothing listens at its address.

A host answers a UDP packet to a closed port with ICMP "port unreachable", and refuses TCP connections. A single
report may be late or forged, or apply to only one transport, so it merely starts a check: we probe the member
immediately and try the other transport. A firewall that is being reloaded sends the same reports as a closed port, so
we then keep pinging the member, directly and through others, for `crash_evidence_intervals` probe intervals. The
crash is proven if both transports are still refused after that.

Any sign of life ends the check: a packet or ping from the member, a relayed ack, or a refutation. A member therefore
cannot be removed by a firewall that rejects only our traffic, or by forged packets that reach only us.

Deviation: memberlist ignores these reports and waits for a failed probe and the suspicion timeout, about 10 s with
100 members. We announce the crash sooner, with a normal dead message.
"""

import enum
import math
from collections.abc import Iterator
from functools import partial

from moot.common.rate_limit import RateLimiter
from moot.gossip.address import MAPPED_IPV4, Address, Transport
from moot.gossip.join_failure import JoinFailure
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.swim import Ack, Dead, Ping, StreamResult, Suspect
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import CrashProven
from moot.gossip.swim.member_state import MemberStates
from moot.gossip.swim.probe import Prober
from moot.gossip.swim.state import SwimState

PAUSE = 0.2
"""Minimum pause between a check's attempts, in seconds. Gives a restarting process time to reopen its port."""
PAUSE_FRACTION = 0.4
"""The pause lasts at least this fraction of the probe timeout, so that relayed acks arrive in time on a WAN."""
FINAL_ATTEMPTS = 3
"""How often the final attempt is made. Under load, Linux sends each peer only one ICMP error per second."""
RELAYS_MIN = 9
"""A check asks at least this many relays over all its attempts, because a proven crash leaves no time to refute."""
CHECKS_MAX = 32
"""Maximum number of addresses that are checked at a time. Any other crashes are left to ordinary probes."""
REPORTS_MAX = 32
"""Maximum number of reports examined per second. Reports can be forged, and each requires a table search."""
IGNORE_AFTER_RELAY = 60.0
"""How long to ignore reports about an address that refused us but answered other members, in seconds."""
IGNORE_AFTER_CRASH = 10.0
"""How many seconds to ignore reports about a crashed member's address, so that forgeries cannot make it flap."""


class Stage(enum.Enum):
    FIRST = enum.auto()
    """One transport was refused, and we are trying the other."""
    WAITING = enum.auto()
    """Both transports were refused. The member is given time to answer."""
    FINAL = enum.auto()
    """The time is up. If both transports are refused again, the member has crashed."""


class PortCheck:
    """One address that is being checked. All its pings, direct or indirect, have the sequence number `seq`."""

    def __init__(self, member: Member, seq: int) -> None:
        self.address = member.address.plain
        self.member = member
        self.seq = seq
        self.stage = Stage.FIRST
        self.attempts_left = 0
        """The number of further attempts in this stage."""
        self.refused: set[Transport] = set()
        """The transports that were refused in the current attempt."""
        self.timer = 0


class UnreachablePorts:
    """Checks addresses that refused a packet or connection."""

    def __init__(self, state: SwimState, member_states: MemberStates, prober: Prober) -> None:
        self._state = state
        self._member_states = member_states
        self._prober = prober
        self.checks: dict[Address, PortCheck] = {}
        """Running checks, keyed by address; nearly always empty."""
        self._ignored: dict[Address, float] = {}
        """The time until which reports about an address are ignored."""
        self._reports = RateLimiter(REPORTS_MAX, REPORTS_MAX)
        self._cleanups = RateLimiter(1.0, 1)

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
            check = self.checks[to] = PortCheck(member, self._state.next_seq())
            self._attempt(check, "stream" if transport == "packet" else "packet")
        check.refused.add(transport)
        if len(check.refused) < 2:
            return
        if check.stage is Stage.FIRST:
            check.stage = Stage.WAITING
            check.attempts_left = max(0, self._state.config.crash_evidence_intervals - 1)
            self._wait(now, check)
        elif check.stage is Stage.FINAL:
            if not self._has_changed(check):
                self._report_crash(now, check.address)
            self._end(now, check, IGNORE_AFTER_CRASH)

    def on_ack(self, now: float, ack: Ack) -> bool:
        """Handle a relayed ack if it answers a running check. Returns whether it does. See `on_heard` for others."""
        for check in self.checks.values():
            if check.seq == ack.seq:
                self._end(now, check, IGNORE_AFTER_RELAY)
                return True
        return False

    def on_heard(self, now: float, address: Address | None) -> None:
        """Stop checking an address, because the member there has sent us something."""
        if address is not None and (check := self.checks.get(address.plain)):
            self._end(now, check, self._state.config.probe_interval)

    def discard(self) -> None:
        """Discard all checks after a pause of this process."""
        for check in self.checks.values():
            self._state.timers.cancel(check.timer)
        self.checks.clear()

    def _find_member(self, now: float, to: Address) -> Member | None:
        """The member to check after a first report; None if the report is ignored or no member has that address."""
        if self._ignored.get(to, 0.0) > now or not self._reports.allow(now):
            return None
        if len(self.checks) >= CHECKS_MAX or self._prober.relays_to(to):
            return None  # relays leave the check to the requester, so that checks do not trigger further checks
        member = next(self._members_at(to), None)
        if member is None:
            self._ignore(now, to, self._state.config.probe_interval)
        return member

    def _attempt(self, check: PortCheck, *transports: Transport) -> None:
        """Ping the address. A suspect also gets the suspicion, so that it refutes as soon as it is reachable."""
        state = self._state
        member = check.member
        check.refused.clear()
        self._set_timer(check, max(PAUSE, state.config.probe_timeout))
        if "packet" in transports:
            ping = Ping(check.seq, member.name, state.me.address, state.name)
            if state.config.buddy and member.name in self._member_states.suspicions:
                state.send(member.address, ping, Suspect(member.incarnation, member.name, state.name))
            else:
                state.send(member.address, ping)
        if "stream" in transports:
            on_end = partial(self._on_stream_end, check.address)
            state.ping_by_stream(member, check.seq, state.config.probe_timeout, on_end)

    def _wait(self, now: float, check: PortCheck) -> None:
        """Ask other members to ping the member, and set the timer for the next attempt."""
        config = self._state.config
        pause = config.probe_interval if config.crash_evidence_intervals else PAUSE_FRACTION * config.probe_timeout
        self._set_timer(check, max(PAUSE, pause))
        if config.indirect_checks:
            rounds = max(1, config.crash_evidence_intervals)
            relays = max(config.indirect_checks, math.ceil(RELAYS_MIN / rounds))
            self._prober.send_indirect_pings(now, check.member, check.seq, relays, nacks=False)

    def _on_timer(self, check: PortCheck, now: float) -> None:
        """Make the next attempt, or end a check that has proven nothing."""
        if check.stage is Stage.WAITING and not check.attempts_left:
            check.stage = Stage.FINAL
            check.attempts_left = FINAL_ATTEMPTS
        if not check.attempts_left or self._has_changed(check):
            self._end(now, check, self._state.config.probe_interval)
            return
        check.attempts_left -= 1
        self._attempt(check, "packet", "stream")
        if check.stage is Stage.WAITING:
            self._wait(now, check)

    def _on_stream_end(self, address: Address, now: float, reply: StreamResult) -> None:
        """Handle the result of a TCP ping. Refused connections have already been reported to `on_refused`."""
        if not isinstance(reply, JoinFailure):
            self.on_heard(now, address)

    def _has_changed(self, check: PortCheck) -> bool:
        """Whether the check is obsolete, because the member has since refuted a suspicion, moved, failed or left."""
        known = self._state.members.find(check.member.name, check.address)
        return known is None or not known.is_live or known.incarnation > check.member.incarnation

    def _report_crash(self, now: float, address: Address) -> None:
        state = self._state
        me = self._state.name
        for member in list(self._members_at(address)):
            state.counters.crashes_proven += 1
            self._prober.abandon(now, member.name)
            state.delegate.on_event(now, CrashProven(member))
            if state.config.crash_evidence == "fail":
                self._member_states.apply_dead(now, Dead(member.incarnation, member.name, me))
            else:
                self._member_states.apply_suspect(now, Suspect(member.incarnation, member.name, me))

    def _set_timer(self, check: PortCheck, after: float) -> None:
        self._state.timers.cancel(check.timer)
        check.timer = self._state.timers.set(after, partial(self._on_timer, check), Timer.PORT_CHECK)

    def _end(self, now: float, check: PortCheck, ignore: float) -> None:
        """End the check, and ignore reports about its address for `ignore` seconds."""
        self._state.timers.cancel(check.timer)
        del self.checks[check.address]
        self._ignore(now, check.address, ignore)

    def _ignore(self, now: float, to: Address, seconds: float) -> None:
        """Ignore reports about an address for a while. Also drops expired entries, at most once per second."""
        if self._cleanups.allow(now):
            self._ignored = {address: until for address, until in self._ignored.items() if until > now}
        self._ignored[to] = now + seconds

    def _members_at(self, to: Address) -> Iterator[Member]:
        """Other members at that address whose state a proven crash would change."""
        state = self._state
        worst = SwimStatus.SUSPECT if state.config.crash_evidence == "fail" else SwimStatus.ALIVE
        mapped = Address(MAPPED_IPV4 + to.ip, to.port)
        for member in state.members:
            is_there = member.address in (to, mapped) and member.name != state.name
            if is_there and member.status <= worst and state.delegate.allows_crash_evidence(member):
                yield member

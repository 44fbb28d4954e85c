"""Address changes: decides what it means when an alive message announces a known name at another address.

The member may have been replaced, as a pod is. Two members may have the same name. Or the message may be outdated or
forged. To tell these cases apart, we ping both addresses over UDP and TCP:

    old address                       new address   result
    any                               silent        the message is dropped
    answers                           answers       a name conflict; the old address keeps the name
    accepts connections, but stalls   answers       the member is paused or slow, and keeps its name
    silent or closed                  answers       the name moves once the member is recorded as dead

A member that returns after a leave needs no answer from its new address. Its name moves unless the old address
refutes the leave. Only a message that arrives after the leave, and has a higher incarnation, shows such a return. Any
other one may be from a process that has exited since.

Deviation: memberlist reports a conflict without any check, and refuses the new address until it has forgotten the
dead member, at least 30 s later. But it lets a member that left move at once, so an attacker can remove a live member
by forging a leave and then a move.
"""

import enum
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from moot.gossip.address import Address
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.swim import Ack, Alive, Dead, Ping, StreamResult, short_ping
from moot.gossip.swim.effects import Action, Timer
from moot.gossip.swim.events import NameConflict
from moot.gossip.swim.member_state import MemberStates
from moot.gossip.swim.state import SwimState
from moot.gossip.swim.validation import Validation

CHANGES_MAX = 1024
"""Maximum number of pending changes. Further ones are ignored, and later push/pulls repeat them."""
CHECKS_MAX = 128
"""Maximum number of changes that are checked at a time. Each check opens two connections."""
ATTEMPTS = 3
"""A change is dropped after this many checks without an answer from the new address. Each doubles the timeout."""
RECHECK_INTERVAL = 10.0
"""Seconds between checks while the new address is waiting for the name."""
REFUTE_TIME = 3.0
"""Seconds allowed for a member to refute a claim that it died or left. After that, its name may move."""


class Response(enum.IntEnum):
    """The strongest sign of life from an address."""

    NONE = 0
    STALLED = 1
    """The host accepted a connection, but the process did not reply."""
    ACK = 2


@dataclass(eq=False)
class Check:
    """One round of pings to both addresses. Each address has its own sequence number."""

    known: Member
    new_address: Address
    old_seq: int
    new_seq: int
    timeout: float
    ends_at: float
    old: Response = Response.NONE
    new: Response = Response.NONE


@dataclass(eq=False)
class AddressChange:
    """A pending change. `claim` is the latest record that was announced with another address."""

    claim: Member
    follows_leave: bool
    """Whether the claim is newer than a leave of the member, and so needs no answer."""
    check: Check | None = None
    """The running check, if any."""
    attempts_left: int = ATTEMPTS
    is_due: bool = False
    """Whether only the new address answered in the last check, so that the name will move."""
    timer: int = 0


class AddressChanges:
    """Checks alive messages that `MemberStates` cannot apply because of their address."""

    def __init__(self, state: SwimState, member_states: MemberStates, validation: Validation) -> None:
        self._state = state
        self._member_states = member_states
        self._validation = validation
        self._changes: dict[str, AddressChange] = {}
        """Pending changes by name; nearly always empty."""
        self._checks: dict[int, Check] = {}
        """Running checks, each under both of its sequence numbers."""

    def successor(self, name: str) -> Member | None:
        """The record that is about to replace the member with this name, if any."""
        change = self._changes.get(name)
        return change.claim if change is not None and change.is_due else None

    def is_pending(self, name: str) -> bool:
        """Whether another address claims this name, and has not been found to be silent."""
        return name in self._changes

    def is_own(self, ping: Ping) -> bool:
        """Whether we sent this ping. It comes back to us if an address that we advertised earlier still works."""
        return ping.seq in self._checks

    def on_claim(self, now: float, claim: Member) -> None:
        """Handle a record that has a known name, possibly our own, and another address."""
        known = self._state.members[claim.name]
        follows_leave = known.status is SwimStatus.LEFT and claim.incarnation > known.incarnation
        change = self._changes.get(claim.name)
        if change is None:
            if len(self._changes) < CHANGES_MAX and not self._state.leaving:
                change = self._changes[claim.name] = AddressChange(claim, follows_leave)
                self._begin(change, now)
        elif claim.address.plain != change.claim.address.plain:
            change.claim = claim
            change.follows_leave = follows_leave
            change.attempts_left = ATTEMPTS
            change.is_due = False
            if change.check is None:
                self._begin(change, now)
        elif claim.incarnation > change.claim.incarnation:
            change.claim = claim
            change.follows_leave = follows_leave

    def on_gone(self, now: float, name: str) -> None:
        """Check a pending change again, because its member has just died or left."""
        change = self._changes.get(name)
        if change is not None:
            change.follows_leave = False
            if change.check is None:
                self._begin(change, now)

    def on_ack(self, ack: Ack) -> bool:
        """Handle an ack if it answers one of the running checks. Returns whether it does."""
        check = self._checks.get(ack.seq)
        if check is None:
            return False
        if ack.seq == check.old_seq:
            check.old = Response.ACK
        else:
            check.new = Response.ACK
        return True

    def on_stalled(self, address: Address) -> None:
        """Record that an address has accepted a connection, but has not replied."""
        for check in self._checks.values():
            if check.known.address.plain == address.plain and check.known.status is not SwimStatus.LEFT:
                check.old = max(check.old, Response.STALLED)

    def _begin(self, change: AddressChange, now: float) -> None:
        """Ping both addresses. The check waits for the TCP ping to the old address, which shows whether it stalls."""
        state = self._state
        state.timers.cancel(change.timer)
        known = state.members.get(change.claim.name)
        timeout = state.config.probe_timeout * 2 ** (ATTEMPTS - change.attempts_left)
        if known is None or known.address.plain == change.claim.address.plain:  # nothing is left to decide
            self._accept(change, now)
            return
        # Only TCP shows whether the old process is paused, and that does not matter once it has left.
        may_stall = known.name != state.name and known.status is not SwimStatus.LEFT
        if len(self._checks) >= 2 * CHECKS_MAX or (
            may_stall and not self._validation.allow_stream_ping(now, known.address)
        ):
            self._after(timeout, change, partial(self._begin, change))
            return
        old_seq = state.rng.getrandbits(32)
        new_seq = state.rng.getrandbits(32)
        check = change.check = Check(known, change.claim.address, old_seq, new_seq, timeout, now + timeout)
        self._checks[old_seq] = self._checks[new_seq] = check
        self._ping(now, check, check.new_address, new_seq)
        if may_stall:
            self._ping_by_packet(check, known.address, old_seq)
            self._ping_by_stream(check, known.address, old_seq, partial(self._end_later, change, check))
        elif known.name == state.name:
            check.old = Response.ACK
            self._end_later(change, check, now)
        else:
            self._ping(now, check, known.address, old_seq)
            self._end_later(change, check, now)

    def _ping(self, now: float, check: Check, address: Address, seq: int) -> None:
        """Ping an address over UDP, and also over TCP if the limit for hosts that have never answered allows it."""
        self._ping_by_packet(check, address, seq)
        if self._validation.allow_stream_ping(now, address):
            self._ping_by_stream(check, address, seq)

    def _ping_by_stream(self, check: Check, address: Address, seq: int, done: Action = lambda now: None) -> None:
        def on_end(now: float, reply: StreamResult) -> None:
            if reply == Ack(seq):
                self.on_ack(Ack(seq))
            done(now)

        self._state.ping_by_stream(replace(check.known, address=address), seq, check.timeout, on_end, is_probe=False)

    def _ping_by_packet(self, check: Check, address: Address, seq: int) -> None:
        state = self._state
        known = check.known
        if known.is_live:
            state.send(address, short_ping(seq, known.name))
        else:
            # A member that is running at either address refutes this. The old one thereby keeps its name. The new one
            # gets an incarnation that outranks the dead messages which other members are still gossiping.
            source = known.name if known.status is SwimStatus.LEFT else state.name
            state.send(address, short_ping(seq, known.name), Dead(known.incarnation, known.name, source))

    def _end_later(self, change: AddressChange, check: Check, now: float) -> None:
        """End the check as soon as the UDP pings have timed out, too."""
        self._after(max(0.0, check.ends_at - now), change, partial(self._decide, change, check))

    def _decide(self, change: AddressChange, check: Check, now: float) -> None:
        """End a check, and act on its result; see the table at the top."""
        self._checks.pop(check.old_seq, None)
        self._checks.pop(check.new_seq, None)
        change.check = None
        known = self._state.members.get(change.claim.name)
        is_confirmed = check.new is Response.ACK or (change.follows_leave and check.old is Response.NONE)
        # A member that is leaving still answers pings. One that has returned also refutes the leave.
        left = known if known is not None and known.status is SwimStatus.LEFT else None
        is_outdated = left is not None and change.claim.incarnation <= left.incarnation
        if not is_confirmed or is_outdated or check.new_address.plain != change.claim.address.plain:
            self._retry(change, now)
            return
        change.is_due = check.old is Response.NONE
        if known is None or known.address != check.known.address or (check.known.is_live and not known.is_live):
            self._begin(change, now)  # the record has changed during the check
        elif check.old is Response.ACK and known.is_live:
            self._after(RECHECK_INTERVAL, change, partial(self._begin, change))  # the old member may be shutting down
            self._state.delegate.on_event(now, NameConflict(known, change.claim))
        elif check.old is Response.ACK:
            # The old address may also lead to the new member. Only a refutation shows that the old one is running.
            self._after(REFUTE_TIME, change, partial(self._accept_unless_refuted, change))
        elif change.is_due and not known.is_live:
            self._accept(change, now)
        else:
            self._after(RECHECK_INTERVAL, change, partial(self._begin, change))

    def _retry(self, change: AddressChange, now: float) -> None:
        change.is_due = False
        change.attempts_left -= 1
        if change.attempts_left:
            self._begin(change, now)
        else:
            del self._changes[change.claim.name]

    def _accept_unless_refuted(self, change: AddressChange, now: float) -> None:
        known = self._state.members.get(change.claim.name)
        if known is not None and known.is_live:
            self._begin(change, now)
        else:
            self._accept(change, now)

    def _accept(self, change: AddressChange, now: float) -> None:
        del self._changes[change.claim.name]
        self._member_states.apply_alive(now, Alive(change.claim), vacated=True)

    def _after(self, seconds: float, change: AddressChange, action: Action) -> None:
        change.timer = self._state.timers.set(seconds, action, Timer.ADDRESS_CHANGE)

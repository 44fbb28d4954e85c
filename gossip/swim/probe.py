"""Failure detection: probes one member at a time, and relays probes for others.

A probe starts with a ping. If that times out, we ping the target over TCP and ask other members (relays) to ping it
too. If no ack arrives by the deadline, the target becomes suspect. As in Lifeguard, relays answer with a nack if the
target is silent. Missing nacks suggest that our own network is at fault, so they worsen our health score, which
extends the deadlines of later probes.
"""

from dataclasses import dataclass
from math import inf

from moot.gossip.address import Address
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.swim import (
    Ack,
    Dead,
    IndirectPing,
    Nack,
    PacketMessage,
    Ping,
    StreamResult,
    Suspect,
    short_ping,
)
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import MemberForgotten, ProbeFailed, StreamPingOnly
from moot.gossip.swim.gossip import Gossip
from moot.gossip.swim.member_state import MemberStates
from moot.gossip.swim.members import ProbeOrder
from moot.gossip.swim.state import SwimState

NACK_PROTOCOL_MIN = 4
RELAYS_MAX = 4096
"""Maximum number of indirect probes that we relay at a time. Each takes up to `probe_timeout`.

Deviation: memberlist has no limit. We drop excess requests, so the requester must rely on its other relays."""
URGENT_MAX = 32
"""Maximum number of members queued for an early probe. Others are probed in their normal turn."""


@dataclass(slots=True)
class Probe:
    target: Member
    seq: int
    sent_at: float
    deadline: float
    timers: tuple[int, int]
    indirect: bool = False
    nacks_expected: int = 0
    nacks_received: int = 0
    stream_answered: bool = False
    is_repeat: bool = False
    """Whether this probe replaces one that was discarded after a pause."""
    was_paused: bool = False


class Prober:
    """Probes members in random order, each once per pass, and answers or relays the probes of others."""

    def __init__(self, state: SwimState, gossip: Gossip, member_states: MemberStates) -> None:
        self._state = state
        self._gossip = gossip
        self._member_states = member_states
        self._order = ProbeOrder()
        self._probe: Probe | None = None
        self._relays: dict[int, tuple[Address, IndirectPing, int]] = {}
        """The requester, request and timer of each relayed ping, by our sequence number."""
        self._urgent: dict[str, None] = {}
        """Names of members to probe next, in this order."""
        self._interrupted: str | None = None
        """The target of a probe that was discarded after a pause, and must be repeated."""
        self.last_responder: Member | None = None
        """The last member that acked a probe directly."""
        self.tick_due = inf
        """When the next probe is due."""
        self.overdue_at = inf
        """If the next probe tick has not run by this time, we assume that the process was paused. After a pause, the
        value is infinite until the next tick."""

    def start(self, now: float) -> None:
        """Start at a random time within the first interval, so that members do not probe in lockstep."""
        state = self._state
        self._schedule(now, state.rng.random() * state.config.probe_interval)

    def probe_soon(self, now: float, member: Member) -> None:
        """Probe a member now, or after the current probe ends."""
        if self._probe is None:
            self._begin(now, member)
        elif self._probe.target.name != member.name and len(self._urgent) < URGENT_MAX:
            self._urgent[member.name] = None

    def abandon(self, now: float, name: str) -> None:
        """End the probe of a member that is known to be down."""
        self._record_contact(now, name, None)
        if self._probe is not None and self._probe.target.name == name:
            self._end()

    def discard(self) -> None:
        """Discard our probe and all relayed pings after a pause: acks may be unread, and requesters have given up.

        The probe is repeated, and the repetition counts even if it is paused too. Otherwise a process that is
        constantly starved of CPU would never detect a failure.
        """
        probe = self._probe
        if probe is not None and probe.is_repeat:
            probe.was_paused = True
        elif probe is not None:
            self._end()
            self._interrupted = probe.target.name
        self._relays.clear()
        self.overdue_at = inf

    def on_tick(self, now: float) -> None:
        """Start the next probe, unless a poor health score has kept the previous one running."""
        if self._probe is None and now >= self._state.probes_begin_at:
            interrupted = self._state.members.get(self._interrupted) if self._interrupted else None
            self._interrupted = None
            if interrupted is not None and interrupted.is_live:
                self._begin(now, interrupted, is_repeat=True)
            elif target := self._next_target(now):
                self._begin(now, target)
        self._schedule(now, self._state.config.probe_interval)

    def on_ping(self, source: Address, ping: Ping) -> None:
        """Answer a ping, unless it names another member, such as a former owner of our address.

        Deviation: memberlist sends the ack to any address that the ping names, and adds gossip and a coordinate. An
        attacker can exploit this to drain the broadcast queue, or flood a third party. Here the ack carries no
        gossip, and goes to the address in the ping only if that is a validated member's. Any other sender gets an
        ack that is no longer than its ping, unless the pool is encrypted.
        """
        state = self._state
        if ping.node and ping.node != state.name:
            return
        sender = self._valid_sender(source, ping)
        full: list[PacketMessage] = [Ack(ping.seq, state.delegate.ack_payload())]
        if sender is not None and sender.status is SwimStatus.DEAD:
            # Deviation: in memberlist the member does not learn that it was declared dead until its next push/pull
            full.append(Dead(sender.incarnation, sender.name, state.name))
        if sender is not None:
            state.send(sender.address, *full)
            if sender.address.plain == source.plain:
                return
        # A member behind NAT or with several addresses gets a second ack, because only one of the two may arrive.
        is_old_member = ping.source is None and not ping.source_node and self._gossip.validation.has_answered(source)
        if is_old_member or not state.config.validate_addresses:  # before memberlist 0.2, pings name no sender
            state.send(source, *full)
        elif ping.node:
            state.send(source, Ack(ping.seq))

    def _valid_sender(self, source: Address, ping: Ping | IndirectPing) -> Member | None:
        """The member that a ping names as its sender, if it has that address and has passed address validation."""
        sender = self._state.members.find(ping.source_node, ping.source or source)
        return sender if sender is not None and self._gossip.validation.is_valid(sender) else None

    def on_indirect_ping(self, source: Address, request: IndirectPing) -> None:
        """Ping a member on behalf of another. The ping is shorter than the request, to prevent amplification."""
        state = self._state
        if len(self._relays) >= RELAYS_MAX or request.node not in state.members:
            return
        seq = state.next_seq()
        timer = state.timers.set(state.config.probe_timeout, lambda now: self._end_relay(seq), Timer.RELAY_TIMEOUT)
        sender = self._valid_sender(source, request)
        self._relays[seq] = (sender.address if sender else source), request, timer
        target = request.target if request.target.port else Address(request.target.ip, state.me.address.port)
        state.send(target, short_ping(seq, request.node))

    def relays_to(self, to: Address) -> bool:
        """Whether a relayed ping to that address is under way."""
        return any(request.target.plain == to.plain for _, request, _ in self._relays.values())

    def _end_relay(self, seq: int) -> None:
        """End a relayed ping that timed out, and send a nack if one was requested."""
        if seq in self._relays:
            requester, request, _ = self._relays.pop(seq)
            if request.nack:
                self._state.send(requester, Nack(request.seq))

    def on_ack(self, now: float, source: Address, ack: Ack) -> None:
        """Match an ack to our probe, a relayed ping or an address validation. Ignore late or forged acks."""
        state = self._state
        probe = self._probe
        if probe is None or ack.seq != probe.seq:
            if ack.seq in self._relays:
                requester, request, timer = self._relays.pop(ack.seq)
                state.timers.cancel(timer)
                state.send(requester, Ack(request.seq))
            else:
                self._gossip.validation.on_ack(now, ack)
            return
        self._end()
        if probe.was_paused:  # the ack may have waited, so it says nothing about the round-trip time
            return
        rtt = now - probe.sent_at
        was_relayed = probe.indirect and source.plain != probe.target.address.plain
        self._record_contact(now, probe.target.name, None if was_relayed else rtt)
        state.change_health(-1)
        if not probe.indirect:
            self.last_responder = probe.target
            self._gossip.validation.mark_valid(now, probe.target.address)
            state.counters.probe_rtts.add(rtt)
            state.delegate.on_rtt(now, probe.target, rtt, ack.payload)

    def on_nack(self, nack: Nack) -> None:
        """Count a relay's report that the target did not answer."""
        if self._probe is not None and nack.seq == self._probe.seq:
            self._probe.nacks_received += 1

    def on_timeout(self, now: float) -> None:
        """Send indirect pings and a TCP ping, because the direct ping has timed out."""
        probe = self._probe
        assert probe is not None
        probe.indirect = True
        relays = self._state.config.indirect_checks
        probe.nacks_expected = self.send_indirect_pings(now, probe.target, probe.seq, relays)
        self._state.ping_by_stream(probe.target, probe.seq, max(0.0, probe.deadline - now), self.on_stream_end)

    def send_indirect_pings(self, now: float, target: Member, seq: int, relays: int, nacks: bool = True) -> int:
        """Ask up to `relays` members to ping `target`. Returns how many of them will send a nack if it is silent."""
        state = self._state
        me = state.me
        is_valid = self._gossip.validation.is_valid
        expected = 0
        for peer in state.members.choose(
            state.rng,
            relays,
            lambda peer: (
                peer.status is SwimStatus.ALIVE and peer.name not in (me.name, target.name) and is_valid(peer)
            ),
        ):
            wants_nack = nacks and state.config.lha_probe and peer.protocol_max >= NACK_PROTOCOL_MIN
            expected += wants_nack
            request = IndirectPing(seq, target.address, target.name, wants_nack, me.address, me.name)
            self._gossip.piggyback(now, peer, request)
        return expected

    def on_stream_end(self, now: float, reply: StreamResult) -> None:
        """Record a TCP ping's result. The probe runs until its deadline, since a UDP ack may still arrive."""
        probe = self._probe
        if probe is not None and isinstance(reply, Ack) and reply.seq == probe.seq:
            probe.stream_answered = True
            self._gossip.validation.mark_valid(now, probe.target.address)

    def on_deadline(self, now: float) -> None:
        """End the probe, and suspect the target unless it answered over TCP."""
        state = self._state
        probe = self._probe
        assert probe is not None
        self._end()
        if (known := state.members.get(probe.target.name)) and known.address != probe.target.address:
            return  # the member has moved meanwhile
        self._record_contact(now, probe.target.name, None)
        if probe.stream_answered:
            state.change_health(-1)
            state.delegate.on_event(now, StreamPingOnly(probe.target))
            return
        missing = max(0, probe.nacks_expected - probe.nacks_received)
        state.change_health(missing if probe.nacks_expected else +1)
        state.counters.probes_failed += 1
        state.delegate.on_event(now, ProbeFailed(probe.target, probe.nacks_expected, probe.nacks_received))
        if probe.target.name in state.members:
            self._member_states.apply_suspect(now, Suspect(probe.target.incarnation, probe.target.name, state.name))

    def _record_contact(self, now: float, name: str, rtt: float | None) -> None:
        """Record whether a member answered our ping directly."""
        if self._state.contacts is not None:
            self._state.contacts.record(now, name, "packet", rtt is not None, rtt)

    def _schedule(self, now: float, after: float) -> None:
        self.tick_due = now + after
        self.overdue_at = self.tick_due + self._state.config.probe_timeout
        self._state.timers.set(after, self.on_tick, Timer.PROBE)

    def _begin(self, now: float, target: Member, *, is_repeat: bool = False) -> None:
        state = self._state
        config = self._state.config
        seq = state.next_seq()
        duration = config.probe_interval * (state.health_score + 1)
        state.counters.probes += 1
        me = state.me
        ping = Ping(seq, target.name, me.address, me.name)
        if config.buddy and target.status is SwimStatus.SUSPECT:
            # Lifeguard's buddy system: send the suspicion with the ping, so that the suspect can refute it in time
            suspicion = Suspect(target.incarnation, target.name, me.name)
            state.send(target.address, ping, suspicion)
        else:
            self._gossip.piggyback(now, target, ping)
        # the health score does not extend this timeout, because late acks still count and indirect pings are cheap
        timeout = state.timers.set(config.probe_timeout, self.on_timeout, Timer.PROBE_TIMEOUT)
        deadline = state.timers.set(duration, self.on_deadline, Timer.PROBE_DEADLINE)
        self._probe = Probe(target, seq, now, now + duration, (timeout, deadline), is_repeat=is_repeat)

    def _end(self) -> None:
        if self._probe is not None:
            for timer in self._probe.timers:
                self._state.timers.cancel(timer)
            self._probe = None

    def _next_target(self, now: float) -> Member | None:
        """The next alive or suspect member to probe, urgent ones first. Returns None if there is no such member."""
        state = self._state
        table = self._state.members
        while self._urgent:
            name = next(iter(self._urgent))
            del self._urgent[name]
            member = table.get(name)
            if member is not None and member.is_live:
                return member
        for _ in range(table.rows.length + 1):
            row = self._order.next(state.rng, table.rows.length)
            if row is None:
                self._reap(now)
                continue
            member = table.rows.get(row)
            if member is not None and member.is_live and member.name != state.name:
                return member
        return None

    def _reap(self, now: float) -> None:
        """At the end of a pass, remove members that died or left more than `gossip_to_the_dead_time` ago."""
        state = self._state
        members = self._state.members
        since = now - state.config.gossip_to_the_dead_time
        for name in [name for name, at in members.gone_at.items() if at < since and name != state.name]:
            member = members.drop(name)
            self._gossip.queue.drop(now, name)
            state.delegate.on_event(now, MemberForgotten(member))
        if members.compact():
            self._order.restart()

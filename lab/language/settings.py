"""The protocol settings that a user can change. The other fields of `moot.gossip.config` are internal."""

from typing import Any, Final, Literal, TypedDict

from moot.lab.language.amounts import Duration, Seconds


class Settings(TypedDict, total=False):
    """Protocol settings for moot's agents, as in `[cluster.settings]`."""

    probe_interval: Duration
    """The time between two probes."""
    probe_timeout: Duration
    """How long a probe waits for an ack before it asks other members to try."""
    indirect_checks: int
    """How many other members it asks."""
    stream_pings: bool
    """Whether it also tries TCP."""
    suspicion_mult: int
    """Scales the time that a suspect has to refute."""
    suspicion_max_timeout_mult: int
    """How many times longer a suspicion lasts if no other member confirms it."""
    awareness_max: int
    """The largest factor by which an unhealthy member extends its probes."""
    lha_probe: bool
    """Lifeguard: an unhealthy member extends its probes."""
    lha_suspicion: bool
    """Lifeguard: a suspicion starts with a long timeout, which confirmations shorten."""
    buddy: bool
    """Lifeguard: a ping to a suspect includes the suspicion."""
    crash_evidence: Literal["off", "suspect", "fail"]
    """What closed ports mean for a member: `off`, `suspect` or `fail`."""
    retransmit_mult: int
    """Scales how often a member repeats each message."""
    gossip_interval: Duration
    """The time between two rounds of gossip."""
    gossip_nodes: int
    """How many members receive each round."""
    gossip_to_the_dead_time: Duration
    """How long a failed member still receives gossip."""
    push_pull_interval: Duration
    """The time between two exchanges of the whole member list."""
    stream_timeout: Duration
    """The timeout of a TCP exchange."""
    dead_node_reclaim_time: Duration
    """When a failed member's name may move to another address without a check; 0 means never."""
    packet_size_max: int
    """The largest UDP payload, in bytes."""
    broadcast_timeout: Duration
    """How long a leave or a force-leave waits for its message to be sent."""
    leave_propagate_delay: Duration
    """How long a member keeps running after it has left."""
    reconnect_interval: Duration
    """The time between two attempts to reach a failed member."""
    reconnect_timeout: Duration
    """How long a failed member stays listed."""
    tombstone_timeout: Duration
    """How long a member that left stays listed."""
    recent_intent_timeout: Duration
    """How long the join or leave intent of an unknown member is kept."""
    reap_interval: Duration
    """How often expired members and intents are removed."""
    flap_timeout: Duration
    """A failed member that returns within this time counts as flapping."""
    conflict: Literal["off", "warn", "exit"]
    """The response to a name conflict: `off`, `warn` or `exit`."""
    queue_check_interval: Duration
    """How often the lengths of the broadcast queues are checked."""
    queue_depth_warning: int
    """The length that causes a warning."""
    queue_depth_max: int
    """The length above which messages are dropped."""
    replay: bool
    """Whether a new member receives past user events."""
    event_buffer: int
    """The size of the buffer that detects repeated user events."""
    query_buffer: int
    """The size of the buffer that detects repeated queries."""
    query_timeout_mult: int
    """Scales the default timeout of a query."""
    user_event_size_max: int
    """The largest user event, in bytes."""
    query_size_max: int
    """The largest query, in bytes."""
    query_response_size_max: int
    """The largest response to a query, in bytes."""


SETTING_TYPES: Final[dict[str, Any]] = {
    name: Seconds if kind == Duration else kind for name, kind in Settings.__annotations__.items()
}
"""The type to which each setting is converted."""

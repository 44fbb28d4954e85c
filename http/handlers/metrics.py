"""The agent's metrics, in Prometheus format or Nomad's JSON format.

The number of series does not grow with the pool, because members and clients cannot choose label values.
"""

import time
from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import accumulate
from typing import Final

import prometheus_client
from prometheus_client import CollectorRegistry, ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from moot import __version__
from moot.gossip.counters import BOUNDS
from moot.gossip.serf.members import MemberStatus
from moot.http.agent import ApiAgent
from moot.http.app import json_response
from moot.http.messages import HttpError, Request, Response
from moot.http.nomad_schema import Gauge, MetricsResponse

FORMAT: Final = "text/plain; version=0.0.4; charset=utf-8"

COUNTERS: Final[Mapping[str, Mapping[str, tuple[str, ...]]]] = {
    "gossip": {
        "packets_in": ("gossip_received_packets", "UDP packets received."),
        "packets_out": ("gossip_sent_packets", "UDP packets sent."),
        "bytes_in": ("gossip_received_bytes", "Bytes received over UDP."),
        "bytes_out": ("gossip_sent_bytes", "Bytes sent over UDP."),
        "messages_in": ("gossip_received_messages", "Messages received.", "type"),
        "messages_out": ("gossip_sent_messages", "Messages sent.", "type"),
        "dropped_out": ("gossip_dropped_packets", "Packets not sent because the kernel's buffer was full."),
        "unsent": ("gossip_unsent_packets", "Outgoing packets with a socket error.", "errno"),
        "refused": ("gossip_refused_messages", "Invalid messages ignored.", "kind"),
        "streams_in": ("gossip_accepted_streams", "TCP connections that other members opened."),
        "streams_out": ("gossip_opened_streams", "TCP exchanges that this agent started."),
        "streams_failed": ("gossip_failed_streams", "TCP exchanges with other members that failed."),
        "streams_refused": ("gossip_refused_streams", "Connections closed because too many were open."),
        "streams_broken": ("gossip_broken_streams", "Connections from other members that stalled or broke."),
        "probes": ("gossip_probes", "Members probed."),
        "probes_failed": ("gossip_failed_probes", "Probes without an answer."),
        "suspicions": ("gossip_suspicions", "Times a member was suspected."),
        "refutations": ("gossip_refutations", "Times this agent refuted a suspicion."),
        "refusals": ("gossip_refusals", "Crash checks triggered by a refused packet or connection."),
        "crashes_proven": ("gossip_proven_crashes", "Members whose host kept refusing packets and connections."),
        "pauses": ("gossip_pauses", "Times this agent was paused for so long that it discarded its probes."),
        "flaps": ("member_flaps", "Members that came back soon after they failed."),
        "gossip_rounds": ("gossip_rounds", "Gossip rounds in which there were messages to send."),
        "push_pulls": ("gossip_push_pulls", "Full exchanges of state with another member."),
        "guard_refusals": ("gossip_refused_merges", "Merges and new members that this agent refused."),
        "replies_withheld": ("gossip_withheld_replies", "Query replies not sent because there were too many."),
        "unknown_messages": ("gossip_unknown_messages", "Messages of unknown types.", "type"),
        "events_lost": ("lost_events", "Events dropped because a subscriber in the agent was too slow."),
    },
    "http": {
        "connections": ("http_connections", "Connections accepted."),
        "connections_refused": ("http_refused_connections", "Connections rejected because too many were open."),
        "connections_shed": ("http_shed_connections", "Idle or slow connections closed to make room for new ones."),
        "handshakes_failed": ("http_failed_handshakes", "Failed TLS handshakes."),
        "requests": ("http_requests", "Requests received."),
        "bad_requests": ("http_bad_requests", "Requests that were malformed or exceeded a limit."),
        "timeouts": ("http_timeouts", "Clients that were too slow."),
        "faults": ("http_faults", "Requests that failed because of a bug."),
    },
    "rpc": {
        "connections": ("rpc_connections", "Connections accepted by the RPC port."),
        "connections_refused": ("rpc_refused_connections", "Connections rejected by the RPC port."),
        "requests": ("rpc_requests", "Requests to the RPC port.", "method"),
        "errors": ("rpc_failed_requests", "Requests to the RPC port that failed.", "method"),
    },
    "ipc": {
        "connections": ("ipc_connections", "Connections accepted by Serf's client RPC."),
        "connections_refused": ("ipc_refused_connections", "Connections rejected by Serf's client RPC."),
        "requests": ("ipc_requests", "Requests to Serf's client RPC.", "command"),
        "errors": ("ipc_failed_requests", "Requests to Serf's client RPC that failed.", "command"),
    },
}
"""For each counter dataclass: the name, description and optional label of its metrics."""


def respond(agent: ApiAgent, request: Request) -> Response:
    metrics = Metrics(agent)
    if request.query.first("format") != "prometheus":
        return json_response(metrics.for_nomad(), request)
    if not agent.api.prometheus_metrics:
        raise HttpError(415, "Prometheus is not enabled")
    registry = CollectorRegistry()
    registry.register(metrics)
    ProcessCollector(registry=registry)
    return Response(prometheus_client.generate_latest(registry), FORMAT)


class Metrics(Collector):
    def __init__(self, agent: ApiAgent) -> None:
        self._agent = agent

    def collect(self) -> Iterator[Metric]:
        for source, counters in self._agent.counters.items():
            for field, (name, text, *labels) in COUNTERS[source].items():
                value = getattr(counters, field)
                if labels:
                    yield _counter(name, text, labels[0], value)
                else:
                    yield CounterMetricFamily(f"moot_{name}", text, value)
        yield _counter("log_lines", "Lines logged, including dropped ones.", "level", self._agent.log_lines)
        text = "Log lines dropped because the output was blocked or closed."
        yield CounterMetricFamily("moot_dropped_log_lines", text, self._agent.dropped_log_lines)
        if self._agent.identity.is_server:
            yield from self._pool()
        yield _gauge("build_info", "The version, as a label.", "version", {__version__: 1})

    def _pool(self) -> Iterator[Metric]:
        node = self._agent.node
        stats = node.stats()
        statuses = dict.fromkeys([status.value for status in MemberStatus if status is not MemberStatus.NONE], 0)
        members = Counter(member.status.value for member in node.members())
        queues = {
            "intent": stats.intent_queue,
            "event": stats.event_queue,
            "query": stats.query_queue,
            "swim": stats.swim_queue,
        }
        clocks = {"member": stats.member_time, "event": stats.event_time, "query": stats.query_time}
        yield _counter("events", "Events observed in the pool.", "kind", self._agent.pool.events.counts)
        yield _gauge("members", "Known members.", "status", statuses | members)
        yield _gauge("queue_length", "Messages waiting to be gossiped.", "queue", queues)
        yield _gauge("lamport_time", "Lamport clocks of the pool.", "clock", clocks)
        yield GaugeMetricFamily(
            "moot_health_score",
            "0 if healthy; higher if this agent is slow or loses packets.",
            stats.health_score,
        )
        rtts = node.counters.probe_rtts
        bounds = [str(bound) for bound in BOUNDS] + ["+Inf"]
        buckets = list(zip(bounds, accumulate(rtts.counts), strict=True))
        text = "Round-trip times of probes that were answered directly."
        yield HistogramMetricFamily("moot_gossip_probe_rtt_seconds", text, buckets, rtts.total)

    def for_nomad(self) -> MetricsResponse:
        """Return the metrics in Nomad's format."""
        samples = [sample for metric in self.collect() for sample in metric.samples]
        return MetricsResponse(
            timestamp=time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC", time.gmtime()),
            gauges=[Gauge(name=sample.name, labels=sample.labels, value=sample.value) for sample in samples],
        )


def _labelled(family: CounterMetricFamily | GaugeMetricFamily, values: Mapping[str, float]) -> Metric:
    for label, value in values.items():
        family.add_metric([str(label)], value)
    return family


def _counter(name: str, text: str, label: str, values: Mapping[str, int]) -> Metric:
    return _labelled(CounterMetricFamily(f"moot_{name}", text, labels=[label]), values)


def _gauge(name: str, text: str, label: str, values: Mapping[str, float]) -> Metric:
    return _labelled(GaugeMetricFamily(f"moot_{name}", text, labels=[label]), values)

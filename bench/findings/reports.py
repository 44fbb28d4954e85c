"""The upstream reports that the page cites. Read a report before you add it."""

from typing import Final

TITLES: Final = {
    "https://github.com/hashicorp/consul/issues/13379": (
        'Consul server got stuck in "leaving" state on some other servers of the same cluster after maintenance'
    ),
    "https://github.com/hashicorp/serf/issues/333": "Improving (hopefully ;) Serf reconnection ability",
    "https://github.com/hashicorp/serf/issues/662": (
        "When the nodes leave and start at the same time in a large-capacity consul cluster, some member states will "
        "continue to keep leaving, not alive"
    ),
    "https://github.com/hashicorp/serf/pull/606": (
        "Avoid issue where two unique leave events for the same node could lead to infinite rebroadcast storms"
    ),
    "https://github.com/nats-io/nats-server/pull/3573": "[FIXED] Solicited route may not retry to reconnect",
    "https://github.com/prometheus/alertmanager/issues/1835": (
        "Introduce cluster instance identity other than IP addresses"
    ),
    "https://github.com/valkey-io/valkey/issues/2788": (
        "[BUG] Nodes removed from cluster via FORGET will eventually reintroduce themselves since 8.1"
    ),
    "https://github.com/valkey-io/valkey-operator/issues/275": (
        "Persistent ValkeyCluster can fail after full cluster restart due to stale pod IPs in nodes.conf"
    ),
}
"""The title for each link."""

"""Clusters of real agents for other people's tests; docs/testing.md has examples. Needs the extra `testing`."""

from moot.agent.cluster.model import ClusterError, Views
from moot.agent.testing import BlockingCluster, LocalCluster, NotReached
from moot.gossip.errors import ConfigError, GossipError
from moot.http.client import ApiClient, ApiError

__all__ = [
    "ApiClient",
    "ApiError",
    "BlockingCluster",
    "ClusterError",
    "ConfigError",
    "GossipError",
    "LocalCluster",
    "NotReached",
    "Views",
]

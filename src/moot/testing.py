"""Run clusters of real agents in your own tests. Requires the `testing` extra; see docs/testing.md for examples."""

from moot.lab.model.errors import ClusterError
from moot.lab.model.views import Views
from moot.lab.testing import BlockingCluster, LocalCluster, NotReached
from moot.gossip.errors import ConfigError, GossipError
from moot.http.client.api import ApiClient, ApiError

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

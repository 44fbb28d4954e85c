"""Lets commands find local clusters and their access tokens. Commands must also work where no cluster can run."""

import os
from contextlib import suppress

from moot.gossip.errors import ConfigError, GossipError
from moot.http.client.api import ApiClient
from moot.http.client.inspection import identify
from moot.lab.cluster.directory import default_clusters, may_be_in_cluster, running_clusters


def reachable_clusters(*, with_experiments: bool = True) -> list[str]:
    """The names of the running clusters. There are none if the state folder is unusable, as after `su`."""
    try:
        return running_clusters() if with_experiments else default_clusters()
    except (ConfigError, OSError):
        return []


def cluster_token(address: str) -> str:
    """The token of the local cluster that has an agent at a URL or `ip:port`, or else an empty string."""
    if not may_be_in_cluster(address):
        return ""
    for name in reachable_clusters():
        from moot.lab.cluster.client import Cluster  # imported on demand, because it loads msgspec

        with suppress(GossipError):  # the cluster has just ended
            if token := Cluster(name).token_for(ApiClient(address).url.removeprefix("http://")):
                return token
    return ""


def connect(address: str, timeout: float) -> ApiClient:
    """Like `identify`, but the agents of a local cluster get its token instead of the one in the environment."""
    token = cluster_token(address)
    return identify(address, timeout, os.environ | {"MOOT_TOKEN": token} if token else os.environ)

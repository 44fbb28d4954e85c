"""Lets commands find local clusters and their access tokens. Commands must also work where no cluster can run."""

import json
import os
import socket
from contextlib import suppress

from moot.common.errors import ConfigError
from moot.http.client.api import ApiClient
from moot.http.client.inspection import identify
from moot.lab.cluster.discovery import (
    default_clusters,
    may_be_in_cluster,
    running_clusters,
    socket_path,
    state_folder,
)

SILENCE_MAX = 10.0
"""How many seconds a command waits for a sign of life from a supervisor."""
FOR_OTHER_CLUSTERS = ("CONSUL_HTTP_TOKEN_FILE", "CONSUL_HTTP_SSL")
"""Variables that would override a local cluster's token, or the scheme of its URLs."""


def reachable_clusters(*, with_experiments: bool = True) -> list[str]:
    """The names of the running clusters. There are none if the state folder is unusable, as after `su`."""
    try:
        return running_clusters() if with_experiments else default_clusters()
    except ConfigError, OSError:
        return []


def cluster_token(address: str) -> str:
    """The token of the local cluster that has an agent at a URL or `ip:port`, or else an empty string."""
    return str(_ask_about(address, "GetToken") or "")


def _ask_about(address: str, call: str) -> object:
    """The answer of the first local cluster that has one for this address."""
    if not may_be_in_cluster(address):
        return None
    host_and_port = ApiClient(address).url.partition("://")[2]
    return next(filter(None, (_ask(name, call=call, address=host_and_port) for name in reachable_clusters())), None)


def agent_urls(cluster: str) -> list[str]:
    """The URLs of a cluster's running agents. There are none if its supervisor does not respond."""
    urls = _ask(cluster, call="GetUrls")
    return urls if isinstance(urls, list) else []


def programs_in(cluster: str) -> list[str]:
    """The programs that a cluster's members run. There are none if its supervisor does not respond."""
    programs = _ask(cluster, call="GetPrograms")
    return programs if isinstance(programs, list) else []


def _ask(cluster: str, **request: str) -> object:
    """Send a request of the module `control`, and return its result, or None after any failure.

    `client.Cluster` also explains failures, but importing it takes longer than the rest of `moot members`.
    """
    with suppress(OSError, ValueError), socket.socket(socket.AF_UNIX) as supervisor:
        supervisor.settimeout(SILENCE_MAX)
        with socket_path(state_folder() / cluster) as path:
            supervisor.connect(path)
        supervisor.sendall(json.dumps({"request": request}).encode() + b"\n")
        with supervisor.makefile("rb") as lines:
            return json.loads(lines.readline()).get("result")
    return None


def connect(address: str, timeout: float) -> ApiClient:
    """Like `identify`, but a local cluster's token and certificates replace those in the environment."""
    variables = _ask_about(address, "GetVariables")
    if not isinstance(variables, dict):
        return identify(address, timeout)
    inherited = {name: value for name, value in os.environ.items() if name not in FOR_OTHER_CLUSTERS}
    return identify(address, timeout, inherited | variables)

"""The limits of the agent's servers, and the number of file descriptors that they need."""

import resource
from math import inf
from typing import Final

from moot.agent.config.settings import LimitsBlock
from moot.agent.nomad_rpc.server import RpcLimits
from moot.gossip.net.listeners import DESCRIPTORS_PER_CONNECTION
from moot.http.server import Limits

DESCRIPTORS: Final = DESCRIPTORS_PER_CONNECTION * max(Limits().connections_max, RpcLimits().connections_max)
"""How many file descriptors the agent needs. HTTP and RPC may each use a quarter of them."""


def http_limits(limits: LimitsBlock) -> Limits:
    return Limits(
        connections_per_client_max=limits.http_max_conns_per_client,
        handshake_timeout=limits.https_handshake_timeout or inf,
    )


def rpc_limits(limits: LimitsBlock) -> RpcLimits:
    return RpcLimits(
        connections_per_client_max=limits.rpc_max_conns_per_client,
        handshake_timeout=limits.rpc_handshake_timeout or inf,
    )


def increase_file_limit() -> str | None:
    """Increase the file descriptor limit, but no more than needed, because event handlers inherit it.

    Returns a warning if the system limit is too low.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= DESCRIPTORS:
        return None
    raised = DESCRIPTORS if hard == resource.RLIM_INFINITY else min(DESCRIPTORS, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (raised, hard))
    if raised == DESCRIPTORS:
        return None
    connections = raised // DESCRIPTORS_PER_CONNECTION
    return (
        f"the process can open only {raised} files, so HTTP and RPC are limited to {connections} connections each;"
        f" raise the limit with `ulimit -Hn {DESCRIPTORS}`, or LimitNOFILE={DESCRIPTORS} for systemd"
    )

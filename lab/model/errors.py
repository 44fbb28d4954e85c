"""The errors of clusters and operations, on processes and in the simulator."""

from moot.gossip.errors import GossipError


class ClusterError(GossipError):
    """A cluster did not start, has ended, or could not carry out a request."""


class Refused(ClusterError):
    """An operation was not started, so nothing has changed. For example, `kill` names a member that has exited."""


class Unsupported(Refused):
    """An operation cannot take effect on this program, network or backend."""

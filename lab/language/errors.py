"""The errors of clusters and operations, on processes and in the simulator."""

from moot.common.errors import ConfigError, MootError


class InvalidField(ConfigError):
    """A field of a cluster or scenario is invalid. `key` is the field's name in a scenario file."""

    def __init__(self, key: str, problem: str) -> None:
        super().__init__(key, problem)
        self.key = key
        self.problem = problem

    def __str__(self) -> str:
        return f"{self.key}: {self.problem}"


class ClusterError(MootError):
    """A cluster did not start, has ended, or could not carry out a request."""


class Aborted(ClusterError):
    """A run must end before its time, as after Ctrl-C or a timeout."""


class NotReady(ClusterError):
    """A new process is running, but has not become ready in time."""


class Refused(ClusterError):
    """An operation was not started, so nothing has changed. For example, `kill` names a member that has exited."""


class Unsupported(Refused):
    """An operation cannot take effect on this program, network or backend."""


class UnsupportedOption(ConfigError, Unsupported):
    """A program cannot honor an option of the cluster, such as its keys."""


def tags_not_listed(member: str) -> ClusterError:
    return ClusterError(f"{member} has accepted the new tags, but does not list itself with them")

"""A test cluster of real agents. They are processes, which never outlive the test process."""

import warnings
from collections.abc import Sequence
from pathlib import Path
from typing import Unpack

from moot.gossip.errors import ConfigError
from moot.http.client.api import ApiClient
from moot.lab.cluster.client import Cluster
from moot.lab.cluster.directory import Purpose
from moot.lab.cluster.model import ClusterAgent
from moot.lab.model.errors import ClusterError
from moot.lab.model.selectors import parse_selector, select, with_agent_names
from moot.lab.programs.description import config_warnings
from moot.lab.session.processes import ProcessSession
from moot.lab.testing.base import BaseCluster
from moot.lab.testing.options import ClusterOptions, check_names, spec_of


class BlockingCluster(BaseCluster):
    """A cluster of real agents, 3 by default: `with BlockingCluster(5) as cluster: cluster.do("kill 3")`.

    `ClusterOptions` describes the keyword arguments. Raises ConfigError if they are invalid.
    """

    def __init__(self, size: int | None = None, **options: Unpack[ClusterOptions]) -> None:
        check_names("a cluster of real agents", options, ClusterOptions.__annotations__)
        super().__init__(spec_of(size, options), options.get("timeout"))
        self._spec.check_for_processes()
        for group in self._spec.groups:
            for warning in config_warnings(self._spec, group):
                warnings.warn(warning, stacklevel=2)
        self._cluster: Cluster | None = None

    @property
    def cluster(self) -> Cluster:
        """The connection to the supervisor. Its `name` selects this cluster in commands such as `moot ui`."""
        if self._cluster is None:
            raise ClusterError("the cluster is not running; use it inside a `with` block")
        return self._cluster

    @property
    def agents(self) -> Sequence[ClusterAgent]:
        """All agents with their addresses and processes, including those that have exited."""
        return self.cluster.status().agents

    def agent(self, member: str | int) -> ClusterAgent:
        """Look up an agent by name or by its 1-based number. Raises ConfigError."""
        agents = {agent.name: agent for agent in self.agents}
        by_member = {agent.member: agent.name for agent in reversed(agents.values())}  # originals replace clones
        names = select(with_agent_names(parse_selector(str(member)), by_member), list(agents))
        if len(names) != 1:
            raise ConfigError(f"{member} must select exactly one agent")
        return agents[names[0]]

    def client(self, member: str | int, *, timeout: float = 10.0) -> ApiClient:
        """A client for an agent's HTTP API. Raises ConfigError for a program that has none."""
        agent = self.agent(member)
        if not agent.url:
            raise ConfigError(f"{agent.name} runs {agent.program}, which has no HTTP API")
        return ApiClient(agent.url, token=self.token(member), timeout=timeout)

    def token(self, member: str | int = 1) -> str:
        """The access token for a running agent's HTTP API or RPC. It is empty unless the cluster is encrypted."""
        return self.cluster.token_for(self.agent(member).rpc)

    def log(self, member: str | int) -> str:
        """The log of an agent."""
        path = Path(self.cluster.status().directory) / f"{self.agent(member).name}.log"
        return path.read_text(errors="replace")

    def _open(self) -> ProcessSession:
        self._cluster = Cluster.start(self._spec, "testing", Purpose.EXPERIMENT, numbered=True, measure_http=True)
        return ProcessSession(self._cluster)

    def _end(self) -> None:
        if self._cluster is not None:
            self._cluster.end()
            self._cluster = None

    def _notes(self) -> list[str]:
        unobservable = self.cluster.status().unobservable
        return [
            f"{name} cannot be observed, so its view may be out of date: {why}" for name, why in unobservable.items()
        ]

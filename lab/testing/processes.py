"""A test cluster of real agents. They are processes, which never outlive the test process."""

import warnings
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, Unpack

from moot.common.errors import ConfigError, MootError
from moot.common.text import printable, without_colours
from moot.http.client.api import ApiClient
from moot.http.client.environment import client_of
from moot.lab.cluster.client import Cluster
from moot.lab.cluster.discovery import HISTORY, Purpose
from moot.lab.cluster.saved import SavedRun
from moot.lab.cluster.status import ClusterAgent
from moot.lab.history.history import History
from moot.lab.history.records import Command, Life, LifeEvent
from moot.lab.language.errors import ClusterError
from moot.lab.language.selectors import parse_selector
from moot.lab.language.syntax import format_operation
from moot.lab.programs.description import config_warnings
from moot.lab.session.processes import ProcessSession
from moot.lab.testing.base import BaseCluster
from moot.lab.testing.options import ClusterOptions, check_names, spec_of
from moot.lab.testing.watchers import WATCHERS
from moot.lab.world.goals import describe_views
from moot.lab.world.world import World

SHOWN_OPERATIONS: Final = 30
SHOWN_EXITS: Final = 3
"""The report of a failed test has this many of the last operations, and quotes this many unexpected exits."""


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
        """Look up an agent by name, by its 1-based number, or by value, as in `leader`. Raises ConfigError."""
        agents = self.cluster.status().select(parse_selector(str(member)))
        if len(agents) != 1:
            raise ConfigError(f"{member} must select exactly one member")
        return agents[0]

    def client(self, member: str | int, *, timeout: float = 10.0) -> ApiClient:
        """A client for an agent's HTTP API. Raises ConfigError for a program that has none."""
        agent = self.agent(member)
        if not agent.url:
            raise ConfigError(f"{agent.name} runs {agent.program}, which has no HTTP API")
        return client_of(agent.url, timeout, agent.access_variables(self.token(member)))

    def token(self, member: str | int = 1) -> str:
        """The access token of a running agent. It is empty except for Nomad, Consul and encrypted clusters."""
        return self.cluster.token_for(self.agent(member).rpc)

    def log(self, member: str | int) -> str:
        """The log of an agent."""
        return without_colours((self.cluster.folder / f"{self.agent(member).name}.log").read_text(errors="replace"))

    def save_run(self, folder: Path) -> str:
        """Copy the logs and the history so far into a folder, even if the cluster has died. Raises OSError.

        Returns a text for a test's report, with the operations, the final views and the folder's path.
        """
        self.cluster.copy_logs(folder)
        try:
            history = self._remaining_history()
        except (MootError, OSError) as error:
            lines = [f"The history is missing: {error}"]
        else:
            (folder / HISTORY).write_text("".join(f"{line}\n" for line in history.dump()))
            lines = [printable(line) for line in _describe_run(history)]
        return "\n".join([*lines, f"The logs and the history of cluster {self.cluster.name} are in {folder}"])

    def _remaining_history(self) -> History:
        try:
            return self.cluster.history()
        except ClusterError:  # the cluster has died
            return SavedRun(self.cluster.folder).history()

    def _open(self) -> ProcessSession:
        self._cluster = Cluster.start(self._spec, "testing", Purpose.EXPERIMENT, numbered=True, measure_http=True)
        for watcher in WATCHERS:
            watcher.on_start(self)
        return ProcessSession(self._cluster)

    def _end(self, error: BaseException | None) -> None:
        if self._cluster is None:
            return
        try:
            for watcher in WATCHERS:
                watcher.on_end(self)
            if not WATCHERS and isinstance(error, Exception):  # without pytest; Ctrl-C is not a failure
                self._cluster.keeps_run = True
                error.add_note(f"`moot cluster logs --name {self._cluster.name}` shows the logs of the cluster")
        finally:
            self._cluster.end()
            self._cluster = None

    def _dangers(self) -> list[str]:
        return self.cluster.status().dangers

    def _notes(self) -> list[str]:
        unobservable = self.cluster.status().unobservable
        return [
            f"{name} cannot be observed, so its view may be out of date: {why}" for name, why in unobservable.items()
        ]


def _describe_run(history: History) -> Iterator[str]:
    commands = history.of(Command)
    yield "Operations:" if commands else "Operations: none"
    if len(commands) > SHOWN_OPERATIONS:
        yield f"  ({len(commands) - SHOWN_OPERATIONS} earlier ones)"
    for command in commands[-SHOWN_OPERATIONS:]:
        error = f" (failed: {command.error.splitlines()[0]})" if command.error else ""
        yield f"  {command.began:5.1f} s  {format_operation(command.operation)}{error}"
    world = World.of(history)
    views = {name: world.claims.current(name) for name in world.by_agent if world.latest[name].exit is None}
    yield "Final views:" if views else "Final views: none, because no member is running"
    yield from (f"  {line}" for line in describe_views(views))
    exits = [life for life in history.of(Life) if life.what is LifeEvent.ENDED or life.is_unasked]
    for life in exits[:SHOWN_EXITS]:
        yield f"{life.agent} exited unexpectedly at {life.at:.1f} s"
        yield from (f"  {line}" for line in (life.output.lines if life.output else ()))

"""Pools of moot and serf agents, which the benchmarks drive through Serf's client RPC."""

import math
import re
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from bench.peer import machine
from bench.peer.rpc import PendingCall, PolledConnection, Poller
from tests.support.processes import GOSSIP_PORT, MOOT_AGENT, SERF_AGENT, SERF_RPC_PORT, Net, Process, identify, start

PROGRAMS = ("moot", "serf")
START_TIMEOUT = 60.0
JOIN_TIMEOUT = 150.0
CONCURRENT_JOINS = 8
POLL_INTERVAL = 0.05
CONFIRM_INTERVAL = 0.5
"""Seconds between the polls of an agent whose last answer was right."""
AGREEMENT_TIME = 3.0
"""For how many seconds all must stay right. A resumed agent can be right before it has read its backlog."""

# Each pattern matches moot's log line and serf's.
FAILED = re.compile(rb"(?:member failed: name=|EventMemberFailed: )(\S+)")
LEFT = re.compile(rb"(?:member left: name=|EventMemberLeave(?: \(forced\))?: )(\S+)")
SUSPECTED = re.compile(rb"(?:no answer to a probe: name=|Suspect )(\S+)")


@dataclass
class MeasuredAgent:
    name: str
    host: str
    process: Process
    log: Path
    rpc: PolledConnection = field(init=False)


class MeasuredPool(ExitStack):
    """A group of running agents that have not joined each other yet. Leaving the `with` block kills them.

    If `fork` is true, moot agents are forked from a preloaded process. Raises OSError if an agent does not start.
    """

    def __init__(
        self, poller: Poller, programs: Sequence[str], profile: str = "lan", *options: str, fork: bool = True
    ) -> None:
        super().__init__()
        self.poller = poller
        self.arrivals: dict[str, dict[str, float]] = defaultdict(dict)
        """Arrival times by event, then by agent. An event is a payload or a status change such as "n3 failed"."""
        self._folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="moot-bench-")))
        self._net = Net()
        began = time.monotonic()
        try:
            self.agents = [
                self._start(program, f"n{number}", [f"-profile={profile}", *options], fork)
                for number, program in enumerate(programs, start=1)
            ]
            for agent in self.agents:
                agent.rpc = self._connect(agent, began + START_TIMEOUT)
                self.callback(agent.rpc.close)
        except BaseException:  # no agent may keep running, even after Ctrl-C
            self.close()
            raise
        self.start_seconds = time.monotonic() - began

    def _start(self, program: str, name: str, options: Sequence[str], fork: bool) -> MeasuredAgent:
        host, log = self._net.host(), self._folder / f"{name}.log"
        command = [word.format(host=host) for word in (MOOT_AGENT if program == "moot" else SERF_AGENT)]
        command += [f"-node={name}", *options]
        with log.open("ab") as output:
            process = start(command, log) if fork else subprocess.Popen(command, stdout=output, stderr=output)
        self.callback(process.wait)
        self.callback(process.kill)
        return MeasuredAgent(name, host, identify(process.pid), log)

    def _connect(self, agent: MeasuredAgent, deadline: float) -> PolledConnection:
        while agent.process.alive() and time.monotonic() < deadline:
            try:
                return self.poller.connect(agent.host, SERF_RPC_PORT)
            except ConnectionError:
                self.poller.sleep(0.005)
        raise OSError(f"{agent.name} did not start: {agent.log.read_text(errors='replace')[-500:]}")

    def time_to_agree(
        self, began: float, timeout: float, *, failed: int = 0, lasting: float = AGREEMENT_TIME
    ) -> float:
        """Seconds from `began` until every agent counts all agents as alive, or infinity after the timeout.

        They must then agree for `lasting` seconds. `failed` is the number of further members, which they must count
        as failed.
        """
        expected = {b"members": len(self.agents) + failed, b"failed": failed, b"left": 0}
        calls = {agent.rpc: agent.rpc.call("stats") for agent in self.agents}
        right_since = dict.fromkeys(calls, math.inf)
        confirmed_at = dict.fromkeys(calls, -math.inf)
        while min(confirmed_at.values()) < (agreed_at := max(right_since.values())) + lasting:
            now = time.monotonic()
            if min(now, agreed_at) - began > timeout or now - agreed_at > timeout + lasting:
                return math.inf
            for rpc, call in calls.items():
                if call.answered is None:
                    continue
                is_right = {key: int(call.body[b"serf"][key]) for key in expected} == expected
                right_since[rpc] = min(right_since[rpc], call.answered) if is_right else math.inf
                confirmed_at[rpc] = call.sent
                if now >= call.sent + (CONFIRM_INTERVAL if is_right else POLL_INTERVAL):
                    calls[rpc] = rpc.call("stats")
            self.poller.poll(0.005)
        return agreed_at - began

    def request_joins(self, agents: Sequence[MeasuredAgent]) -> list[PendingCall]:
        """Ask these agents to join the first agent."""
        request = {"Existing": [f"{self.agents[0].host}:{GOSSIP_PORT}"], "Replay": False}
        return [agent.rpc.call("join", request) for agent in agents]

    def grow(self, passes: int) -> None:
        """Have all other agents join the first, a few at a time, and `passes` times in all."""
        for _ in range(passes):
            for first in range(1, len(self.agents), CONCURRENT_JOINS):
                self.poller.wait_for(self.request_joins(self.agents[first : first + CONCURRENT_JOINS]))

    def join(self) -> float:
        """Join the agents into one pool, and return the seconds until all agree. Raises TimeoutError."""
        began = time.monotonic()
        self.grow(passes=2)  # the second join tells each agent about any members that gossip failed to announce
        if math.isinf(seconds := self.time_to_agree(began, JOIN_TIMEOUT)):
            raise TimeoutError(f"{len(self.agents)} agents did not agree within {JOIN_TIMEOUT:g} s")
        return seconds

    def follow_events(self) -> None:
        """Record user events in `arrivals`, by payload."""
        self.poller.wait_for(
            [agent.rpc.call("stream", {"Type": "user"}, partial(self._on_event, agent.name)) for agent in self.agents]
        )

    def follow_logs(self) -> None:
        """Record failures and leaves in `arrivals`. Uses the logs, because coalescing delays member events."""
        for agent in self.agents:
            agent.rpc.call("monitor", {"LogLevel": "INFO"}, partial(self._on_log, agent.name))
        self.poller.sleep(1.0)
        self.arrivals.clear()  # the monitor first replays old log lines

    def _on_event(self, observer: str, at: float, record: dict[bytes, Any]) -> None:
        self.arrivals[record[b"Payload"].decode()].setdefault(observer, at)

    def _on_log(self, observer: str, at: float, record: dict[bytes, Any]) -> None:
        for status, pattern in (("failed", FAILED), ("left", LEFT)):
            if match := pattern.search(record[b"Log"]):
                self.arrivals[f"{match[1].decode()} {status}"].setdefault(observer, at)

    def delays(self, event: str, began: float, timeout: float) -> list[float]:
        """Wait until all agents report an event. Returns each agent's delay in seconds, or infinity on timeout."""
        times = self.arrivals[event]
        self.poller.until(lambda: all(agent.name in times for agent in self.agents), timeout)
        return [times.get(agent.name, math.inf) - began for agent in self.agents]

    def count_logged(self, pattern: re.Pattern[bytes], subjects: Sequence[MeasuredAgent]) -> int:
        """Count the lines in all agents' logs that match `pattern` and name one of `subjects`."""
        names = {agent.name.encode() for agent in subjects}
        return sum(name in names for agent in self.agents for name in pattern.findall(agent.log.read_bytes()))

    def cpu_seconds(self) -> float:
        """The CPU time that all agents have used."""
        return sum(machine.cpu_seconds(agent.process.pid) for agent in self.agents)

    def memory_mib(self) -> float:
        """The mean memory per agent, in MiB."""
        return sum(machine.memory_mib(agent.process.pid) for agent in self.agents) / len(self.agents)


@dataclass(frozen=True)
class Plan:
    """The options of a run. `size` overrides the size of every pool."""

    poller: Poller
    repeats: int
    size: int | None

    @contextmanager
    def pools(
        self, size: int, profile: str = "lan", *options: str, fork: bool = True, mixed: bool = False
    ) -> Iterator[list[MeasuredPool]]:
        """Yield two converged pools: one of moot agents (half moot, half serf if `mixed`) and one of serf agents."""
        with ExitStack() as stack:
            pools = []
            for programs in pool_programs(size, mixed):
                pools.append(stack.enter_context(MeasuredPool(self.poller, programs, profile, *options, fork=fork)))
                pools[-1].join()
            yield pools


def pool_programs(size: int, mixed: bool = False) -> list[list[str]]:
    """For each of the two compared pools, list which program each agent runs."""
    return [[PROGRAMS[number % 2] if mixed else "moot" for number in range(size)], ["serf"] * size]

"""The process of a moot agent in a cluster. It runs an ordinary Agent on a faulty machine, and reports its events.

The report is a stream of history records, one per line. The line LISTENING says that the agent serves its API,
and the supervisor answers with MAY_JOIN. An agent that starts from a list gets it before that; see `introduction`.
"""

import contextlib
import socket
import time
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, Final

import trio
from msgspec import Struct

from moot.agent.agent import Agent
from moot.agent.client_requests import RequestEvent
from moot.agent.logs import Logs
from moot.agent.output import run_with_queued_output
from moot.common.errors import MootError
from moot.gossip.errors import CommandError
from moot.gossip.join_policy import UNTIL_JOINED
from moot.gossip.messages.member import Member
from moot.gossip.net.event_feed import NodeEvent
from moot.gossip.net.node import Node
from moot.gossip.serf.events import Event
from moot.http.regions import Regions
from moot.lab.cluster.lines import decode_line
from moot.lab.history.history import encode_record
from moot.lab.history.records import SAMPLE_INTERVAL, Record, Sample
from moot.lab.language.selectors import LEADER
from moot.lab.language.spec import ClusterSpec, Group
from moot.lab.network.faulty import FaultInjector, FaultyMachine
from moot.lab.network.feed import follow_faults
from moot.lab.programs.moot.direct_requests import record_of
from moot.lab.programs.moot.group_file import load_config
from moot.lab.programs.moot.introduction import add_members, own_record, receive_list, record_of_list
from moot.lab.programs.moot.served_list import ServedList, request_members
from moot.lab.programs.moot.settings import capabilities_of, protocol_of
from moot.lab.programs.moot.snapshots import forget_clocks, forget_members

LISTENING: Final = b"listening"
MAY_JOIN: Final = b"\n"
JOIN_WAIT_MAX: Final = 30.0
"""How long to wait for MAY_JOIN, in seconds. Another agent may be paused while it starts."""
BATCH_TIME: Final = 0.005
"""How long to collect records before sending them, in seconds. A pool produces hundreds of records at startup."""
SAMPLES_PER_SECOND_MAX: Final = 100
"""The agents of a larger cluster report their metrics less often, because that is much of an idle agent's work."""


class AgentArguments(Struct):
    """`options` overrides the keys of the group's file, and `peers` are the addresses that it joins."""

    name: str
    spec: ClusterSpec
    group: Group
    options: dict[str, Any]
    peers: list[str]
    is_introduced: bool
    """Whether it starts from a list of members."""
    reads_api: bool
    """Whether it reports its list as its API serves it; see `served_list`."""
    keeps_only_peers: bool
    """Whether it starts as without a snapshot, except that the members listed there count towards the quorum."""


def run_agent(argument: str, descriptors: Sequence[int]) -> int:
    """Run an agent and return its exit code. The descriptors are its sockets for faults and for the report."""
    arguments = decode_line(argument, AgentArguments)
    faults, report = (socket.socket(fileno=descriptor) for descriptor in descriptors)

    def run() -> int:
        injector = FaultInjector(arguments.name)
        config = load_config(arguments.spec, arguments.group, arguments.options)
        config.in_local_cluster = True
        if arguments.keeps_only_peers and config.moot.snapshot:
            config.rejoins = False
            forget_clocks(config.moot.snapshot)
        logs = Logs(level=config.log_level.general, levels=config.log_level.modules, as_json=config.log_json)
        protocol = protocol_of(arguments.spec, config)
        agent = Agent(config, logs, reread=lambda: config, machine=FaultyMachine(injector), protocol=protocol)
        injector.get_keys = lambda: agent.node.keys
        return trio.run(_run, agent, arguments, injector, faults, report)

    try:
        return run_with_queued_output(run)
    except MootError as error:
        print(f"moot: {error}")  # the supervisor shows the end of the log
        return 1


async def _run(
    agent: Agent, arguments: AgentArguments, injector: FaultInjector, faults: socket.socket, report: socket.socket
) -> int:
    reporter = Reporter(injector.me, trio.SocketStream(trio.socket.from_stdlib_socket(report)))
    async with trio.open_nursery() as nursery:
        await nursery.start(follow_faults, injector, trio.SocketStream(trio.socket.from_stdlib_socket(faults)))
        if arguments.is_introduced:
            await nursery.start(_start_from_list, agent, injector, reporter)
        else:
            nursery.start_soon(_join, agent, arguments.peers, reporter)
        if agent.member is not None:
            interval = max(SAMPLE_INTERVAL, arguments.spec.size / SAMPLES_PER_SECOND_MAX)
            agent.node.listen(reporter.on_event)
            agent.member.requests.listen(reporter.on_request)
            nursery.start_soon(reporter.run, agent.node, injector, interval)
            if capabilities_of(arguments.spec).may_have_value(LEADER):
                nursery.start_soon(reporter.follow_leader, agent)
            if arguments.reads_api:
                nursery.start_soon(_follow_api, agent, reporter.served)
        try:
            code = await agent.run()
        except MootError as error:
            agent.logs.write(f"moot: {error}")
            code = 1
        reporter.served.release()
        await reporter.send_records()
        nursery.cancel_scope.cancel()
    return code


async def _follow_api(agent: Agent, served: ServedList) -> None:
    await agent.wait_until_listening()
    await served.follow(agent.identity.gossip_name, partial(request_members, agent))


async def _join(agent: Agent, peers: Sequence[str], reporter: Reporter) -> None:
    """Retry until the first successful join. After that, the agent joins only when it is asked to."""
    await agent.wait_until_listening()
    await reporter.send_records()  # so that the supervisor has the agent's first view when `start` returns
    await reporter.send(LISTENING)
    with trio.move_on_after(JOIN_WAIT_MAX):
        await reporter.stream.receive_some()
    if peers:
        with contextlib.suppress(CommandError):  # the agent is leaving or stopping
            await agent.pool.joining.retry_join(peers, UNTIL_JOINED)


async def _start_from_list(
    agent: Agent, injector: FaultInjector, reporter: Reporter, task_status: trio.TaskStatus[None]
) -> None:
    """Hold the member until all have the list. Otherwise it would probe, or tell, others that are still starting."""
    with injector.hold():
        if snapshot := agent.node.settings.snapshot:
            await trio.to_thread.run_sync(forget_members, snapshot, injector.is_member)
        task_status.started()
        await agent.wait_until_listening()
        await reporter.send_records()
        await reporter.send(own_record(agent.node))
        members = await receive_list(reporter.stream)
        agent.logs.logger("agent").info("starting from the cluster's list of members", members=len(members))
        with contextlib.suppress(CommandError), reporter.introducing(members):  # the agent is stopping
            agent.node.call(add_members, agent.node.serf, members)
        await trio.sleep(BATCH_TIME)  # the agent logs these events in the meantime
        await reporter.send(LISTENING)
        await reporter.stream.receive_some()


class Reporter:
    """Sends what the agent `name` observes to the supervisor. Times are on the machine's monotonic clock."""

    def __init__(self, name: str, stream: trio.SocketStream) -> None:
        self._name = name
        self.stream = stream
        self._sending = trio.Lock()
        self._waiting: list[Record] = []
        self.served = ServedList(name, self._add)
        self._observer = self.served.observer
        self._arrived = trio.Event()
        self._changed = trio.Event()
        self._is_introducing = False

    @contextlib.contextmanager
    def introducing(self, members: Sequence[Member]) -> Iterator[None]:
        """Ignore the events of adding these members, because the supervisor writes one record for the whole pool."""
        self._observer.on_introduced(record_of_list(members))
        self._is_introducing = True
        try:
            yield
        finally:
            self._is_introducing = False
            self.served.note_change()

    def on_event(self, event: NodeEvent) -> None:
        self._changed.set()
        if isinstance(event, Event) and not self._is_introducing:
            self._observer.on_event(time.monotonic(), event)

    def on_request(self, event: RequestEvent) -> None:
        if record := record_of(event, self._name, time.monotonic()):
            self._add(record)

    def _add(self, record: Record) -> None:
        self._waiting.append(record)
        self._arrived.set()

    async def run(self, node: Node, injector: FaultInjector, interval: float) -> None:
        """Send new records in batches, and the node's metrics every `interval` seconds."""
        await injector.wait_while_held()
        sample_at = trio.current_time()
        while True:
            with trio.move_on_at(sample_at):
                await self._arrived.wait()
                await trio.sleep(BATCH_TIME)
            if trio.current_time() >= sample_at:
                sample_at = trio.current_time() + interval
                with contextlib.suppress(CommandError):  # the node has not started yet
                    self._waiting.append(self._sample(node))
                self._observer.on_keys(time.monotonic(), node.keys)
            await self.send_records()

    async def follow_leader(self, agent: Agent) -> None:
        """Report the leader that the agent's API serves, until cancelled."""
        await agent.wait_until_listening()
        regions = Regions(agent)
        while True:
            self._changed = trio.Event()
            leader = await regions.leader(stale=True)
            self._observer.on_leader(time.monotonic(), leader)
            with trio.move_on_after(SAMPLE_INTERVAL):  # no event says that it has stopped awaiting a server
                await self._changed.wait()
                await trio.sleep(BATCH_TIME)

    async def send_records(self) -> None:
        self._arrived = trio.Event()
        lines = [encode_record(record).encode() for record in self._waiting]
        self._waiting.clear()
        if lines:
            await self.send(b"\n".join(lines))

    async def send(self, line: bytes) -> None:
        async with self._sending:
            await self.stream.send_all(line + b"\n")

    def _sample(self, node: Node) -> Sample:
        stats = node.stats()
        return Sample(
            time.monotonic(),
            self._name,
            bytes=node.counters.bytes_out,
            messages=node.counters.packets_out,
            health=stats.health_score,
            ltime=stats.member_time,
        )

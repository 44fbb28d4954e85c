"""The interpreter's backend for simulated members. It is the counterpart of `moot.lab.supervisor.supervisor`."""

import sys
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Final, assert_never

from moot.agent.config.identity import check_reserved_tags
from moot.agent.keyring import ATTEMPTS as KEY_ATTEMPTS
from moot.gossip.address import Address
from moot.gossip.faults.model import LinkFault
from moot.gossip.join_policy import UNTIL_JOINED
from moot.gossip.messages.member import SwimStatus
from moot.gossip.messages.serf import KeyOperation, QueryParams
from moot.gossip.serf.events import CommandDone, KeysDone, QueryAnswered, QueryDone
from moot.gossip.serf.pools import MINIMAL_SERVER_TAGS, check_own_tags
from moot.gossip.sim.cluster import Exited, SimEvent, VirtualPool
from moot.gossip.sim.flood import FLOOD_INTERVAL, forged_message
from moot.gossip.sim.host import Done, Host
from moot.gossip.sim.network import Traffic
from moot.gossip.swim.events import JoinDone, Ticket
from moot.http.agent import Identity
from moot.http.regions import RegionServer, ServerList
from moot.lab.history.capabilities import Capabilities
from moot.lab.history.observer import Observer, metadata_of
from moot.lab.history.records import Introduced, Record, Sample
from moot.lab.interpreter.backend import REQUEST_TIMEOUT, ProcessState, Signal, Startup, check_operations
from moot.lab.interpreter.interpreter import Interpreter
from moot.lab.language import operations as op
from moot.lab.language.errors import ClusterError, Unsupported, tags_not_listed
from moot.lab.language.faults import ActiveFaults, check_without_ip_packets, effects, flooded
from moot.lab.language.keys import check_confirmed, key_of
from moot.lab.language.roster import Roster
from moot.lab.language.scenario import Scenario
from moot.lab.language.selectors import LEADER
from moot.lab.language.spec import AgentSpec, ClusterSpec, Group, program_name
from moot.lab.language.views import Status
from moot.lab.programs.moot.settings import capabilities_of, protocol_of
from moot.lab.session.virtual_time import VirtualScheduler
from moot.lab.world.values import no_values

BOOT_SPREAD: Final = 1.0
"""The first processes start at random times within this many seconds."""
CHECKED_MAX: Final = 100
"""The most members whose invariants are checked after a run. Checking all would take longer than a large run."""
ATTACKER: Final = Address(bytes((10, 255, 255, 254)), 7946)


class SimulatedBackend:
    """Implements `Backend`, and passes the cluster's records to `add`. Every member runs moot's engine.

    `wire=True` also serializes messages, without changing the result. Raises ConfigError for an invalid cluster.
    `baseline` is the network's own loss and delay: faults add to it, and no operation removes it.
    """

    def __init__(
        self,
        spec: ClusterSpec,
        seed: int,
        add: Callable[[Record], None],
        *,
        wire: bool = False,
        baseline: LinkFault | None = None,
    ) -> None:
        swim, serf = protocol_of(spec)
        self.cluster = VirtualPool(
            seed=seed,
            swim=swim,
            serf=serf,
            wire=wire,
            keys=[key_of(word) for word in spec.keys],
            pool=spec.pool,
            snapshots=spec.snapshots,
        )
        self.scheduler = VirtualScheduler(self.cluster.queue)
        self._spec = spec
        self._capabilities = capabilities_of(spec)
        self._has_leader = self._capabilities.may_have_value(LEADER)
        self._unread: set[str] = set()
        """The members whose leaders are about to be read."""
        self.interpreter = Interpreter(spec, self, self.scheduler, add)
        self._tags = {**spec.tags, **MINIMAL_SERVER_TAGS} if spec.pool == "nomad" else spec.tags
        self._observers: dict[str, Observer] = {}
        self._traffic = self.cluster.network.traffic = defaultdict(Traffic)
        self._baseline = {"baseline": baseline} if baseline else {}
        self.cluster.faults.links |= self._baseline
        self._flooded: list[str] = []
        self._is_flooding = False
        self._flood_rng = Random(f"{seed}/flood")
        self.cluster.listeners.append(self._on_event)

    # the Backend protocol

    def state(self, name: str) -> ProcessState:
        if name in self.cluster.faults.paused:
            return ProcessState.PAUSED
        if name in self.cluster.hosts:
            return ProcessState.RUNNING
        return ProcessState.ENDED if name in self.cluster.starts else ProcessState.NEW

    def member_name(self, agent: AgentSpec) -> str:
        return self._spec.member_name(agent)

    def capabilities(self, name: str) -> Capabilities:
        return self._capabilities

    def can_join(self, name: str, other: str) -> bool:
        return True

    def check(self, operation: op.Operation) -> None:
        _check_operation(operation, self.interpreter.roster)

    async def attach(self, agent: AgentSpec) -> None:
        _check_agent(agent)
        if agent.name in self.cluster.addresses:
            self.cluster.assign_address(agent.name)
        else:
            tags = {**self._tags, **agent.group.tags}
            self.cluster.add(agent.name, member=self.member_name(agent), tags=tags, label=agent.label)

    async def start(self, startups: Sequence[Startup]) -> None:
        if self.cluster.starts or startups[0].introduced:
            for startup in startups:
                self._start(startup)
            for startup in startups:
                if startup.introduced and startup.name == startup.introduced[0]:
                    self._introduce(startup.introduced)
            return
        stagger = self.cluster.random("lab boot")
        for startup in startups:
            self.cluster.queue.after(BOOT_SPREAD * stagger.random() if startup.peers else 0.0, self._start, startup)
        await self.scheduler.until(lambda: len(self.cluster.starts) == len(startups))

    async def signal(self, names: Sequence[str], signal: Signal) -> None:
        for name in names:
            match signal:
                case Signal.KILL | Signal.TERMINATE:
                    self._end(name)
                case Signal.PAUSE:
                    self.cluster.pause(name)
                    self.interpreter.on_change(name)
                case Signal.RESUME:
                    self.cluster.resume(name)
                    self.interpreter.on_change(name)
                case _:
                    assert_never(signal)

    async def set_faults(self, faults: ActiveFaults) -> None:
        self.cluster.faults.update(effects(faults))
        self.cluster.faults.links |= self._baseline
        self._flooded = flooded(faults)
        if self._flooded and not self._is_flooding:
            self._send_forged()

    async def call(self, name: str, request: op.Request) -> op.Reply:
        host = self.cluster.hosts.get(name)
        if host is None:
            raise ClusterError(f"{name} exited during the request")
        match request:
            case op.Leave():
                ticket = self.cluster.begin_leave(name)
                self.scheduler.spawn(partial(self._exit_after_leave, host, ticket))
                await self._finish(host, ticket)
            case op.Join(targets=targets):
                return await self._finish(host, self.cluster.join(name, targets))
            case op.Tag():
                self._tag(host, request)
            case op.ForceLeave(member) | op.Prune(member):
                await self._finish(host, host.serf.force_leave(host.now, member[0], isinstance(request, op.Prune)))
            case op.SendEvent(event, payload):
                host.serf.user_events.send(host.now, event, payload.encode(errors="surrogateescape"))
            case op.SendQuery(query):
                return await self._finish(host, host.serf.sent_queries.send(host.now, QueryParams(query))[0])
            case op.KeyRequest(action, word):
                await self._change_keys(host, KeyOperation(action), key_of(word) if word else b"")
            case op.Custom():
                raise AssertionError("`check` refuses this")
            case _:
                assert_never(request)
        return None

    async def keyrings(self, names: Sequence[str]) -> dict[str, Sequence[bytes]]:
        return {name: ring.keys for name in names if (ring := self.cluster.hosts[name].keyring) is not None}

    # measurements

    @property
    def messages_sent(self) -> int:
        return sum(sent.messages for sent in self._traffic.values())

    def sample(self) -> None:
        """Record the metrics and the keys of each running member."""
        now = self.cluster.now
        for name, host in self.cluster.hosts.items():
            if name in self.cluster.faults.paused:
                continue
            sent = self._traffic[name]
            sample = Sample(now, name, sent.bytes, sent.messages, host.swim.health_score, host.serf.clocks[0])
            self.interpreter.observe(sample)
            if not self._observers[name].leader:  # no event says that it has stopped awaiting a server
                self._read_leader_soon(name)
            if host.keyring is not None:
                self._observers[name].on_keys(now, host.keyring.keys)

    def check_invariants(self) -> None:
        """Assert that each member's tables are consistent, and that its recorded view is its actual view.

        In a large cluster, this checks a random sample of the members.
        """
        agent_name = self.interpreter.roster.agent_name
        hosts = list(self.cluster.hosts.items())
        for name, host in self.cluster.random("invariants").sample(hosts, min(len(hosts), CHECKED_MAX)):
            host.serf.check_invariants()
            listed = {agent_name(member.name): Status(member.status.value) for member in host.serf.members()}
            recorded = self.interpreter.world.claims.current(name)
            assert recorded == listed, f"the history has {recorded} for {name}, which lists {listed}"
            suspects = {
                agent_name(member.name) for member in host.swim.members if member.status is SwimStatus.SUSPECT
            }
            stale = self.interpreter.world.claims.suspects(name) - suspects
            assert not stale, f"the history says that {name} suspects {sorted(stale)}, but it does not"

    # processes

    def _start(self, startup: Startup) -> None:
        name = startup.name
        cluster = self.cluster
        if startup.fresh:
            cluster.disks.pop(name, None)
        if startup.keys_from in cluster.keyrings:
            cluster.set_keys(name, cluster.keyrings[startup.keys_from].keys)
        self._observers[name] = Observer(name, self.interpreter.observe)
        self.interpreter.on_starting(name, str(cluster.addresses[name]))
        cluster.start(name, () if startup.introduced else startup.peers, UNTIL_JOINED)

    def _introduce(self, names: Sequence[str]) -> None:
        self.cluster.introduce(names)
        hosts = [self.cluster.hosts[name] for name in names]
        addresses = {host.member: str(host.address) for host in hosts}
        metadata = {host.member: metadata_of(host.swim.me) for host in hosts}
        introduced = Introduced(self.cluster.now, addresses, metadata)
        for name in names:
            self._observers[name].on_introduced(introduced)
            self._read_leader_soon(name)
        self.interpreter.observe(introduced)

    def _end(self, name: str) -> None:
        self.cluster.faults.paused.discard(name)
        self.cluster.crash(name)
        self.interpreter.on_change(name)

    def _on_event(self, at: float, name: str, event: SimEvent) -> None:
        if isinstance(event, Exited):
            self.interpreter.on_change(name)
        else:
            self._observers[name].on_event(at, event)
            self._read_leader_soon(name)

    def _read_leader_soon(self, name: str) -> None:
        """A listener must not call back into the cluster, and one message often causes many events."""
        if self._has_leader and name not in self._unread:
            self._unread.add(name)
            self.cluster.queue.after(0.0, self._read_leader, name)

    def _read_leader(self, name: str) -> None:
        """Record the leader that an agent with this member's list would serve."""
        self._unread.discard(name)
        if (host := self.cluster.hosts.get(name)) is None:
            return
        roster = self.interpreter.roster
        # Simulated members have only minimal tags, so the regions come from the roster.
        regions = {roster.member_name(each): agent.group.location["region"] for each, agent in roster.agents.items()}
        servers = [
            RegionServer(each.name, regions.get(each.name, ""), str(each.address), each.status, bootstrap=False)
            for each in host.serf.members()
        ]
        identity = Identity(
            node_name=name,
            gossip_name=host.member,
            **roster.agents[name].group.location,
            pool="nomad",
            is_server=True,
            expected_servers=sys.maxsize,
        )
        leader = ServerList(identity, servers, host.serf.awaited_members).leader(identity.region)
        self._observers[name].on_leader(self.cluster.now, leader)

    # requests

    def _has_result(self, host: Host, ticket: Ticket) -> bool:
        return ticket in host.ends and not (host.alive and host.name in self.cluster.faults.paused)

    async def _exit_after_leave(self, host: Host, ticket: Ticket) -> None:
        """As an agent does, exit once the leave is announced, even if the caller has stopped waiting."""
        await self.scheduler.until(lambda: self._has_result(host, ticket) or not host.alive)
        if host.alive and host.ends[ticket] == CommandDone(ticket, None):
            self._end(host.name)

    def _tag(self, host: Host, request: op.Tag) -> None:
        """This does not wait for the broadcast, because a slow one is no error."""
        before = host.serf.table[host.member].tags
        tags = request.applied_to(before)
        if self._spec.pool == "nomad":
            check_reserved_tags(before, tags)
        check_own_tags(self._spec.pool, tags)
        host.serf.set_tags(host.now, tags)
        if host.serf.table[host.member].tags != tags:
            raise tags_not_listed(host.name)

    async def _change_keys(self, host: Host, operation: KeyOperation, key: bytes) -> None:
        """As an agent does, ask again while a live member is silent. A listing excuses members that have failed."""
        confirmed: set[str] = set()
        for _ in range(KEY_ATTEMPTS):
            ticket = host.serf.sent_queries.key_operation(host.now, operation, key)
            await self._finish(host, ticket)
            done = host.ends[ticket]
            assert isinstance(done, KeysDone)
            confirmed.update(name for name, answer in done.report.answers.items() if answer.result)
            refusals = {name: answer.text for name, answer in done.report.answers.items() if name not in confirmed}
            silent = [name for name in done.report.silent if name not in confirmed]
            silent_and_alive = [name for name in silent if host.status_of(name) == "alive"]
            if not silent_and_alive:
                break
        check_confirmed(refusals, silent_and_alive if operation is KeyOperation.LIST else silent)

    async def _finish(self, host: Host, ticket: Ticket) -> op.Reply:
        """Wait for the end of a command. Raises ClusterError if it fails."""
        began = self.cluster.now

        def is_over() -> bool:
            return self._has_result(host, ticket) or not host.alive or self.cluster.now >= began + REQUEST_TIMEOUT

        await self.scheduler.until(is_over)
        if self._has_result(host, ticket):
            return self._reply(host.name, host.ends[ticket], began)
        if host.alive:
            raise ClusterError(f"{host.name} did not finish the request within {REQUEST_TIMEOUT:g} s")
        raise ClusterError(f"{host.name} exited during the request")

    def _reply(self, name: str, end: Done, began: float) -> op.Reply:
        match end:
            case CommandDone(error=error):
                if error:
                    raise ClusterError(error)
            case KeysDone():
                return None  # `_change_keys` judges the report
            case JoinDone(results=results):
                failures = [failure for _, failure in results if failure is not None]
                if len(failures) == len(results):
                    raise ClusterError(failures[0].detail)
                return op.Joined(len(results) - len(failures), len(results))
            case QueryDone(ticket=ticket):
                answers = self.cluster.events_of(QueryAnswered)
                return op.Responded(
                    sum(at >= began and asker == name and answer.ticket == ticket for at, asker, answer in answers)
                )
            case _:
                assert_never(end)
        return None

    def _send_forged(self) -> None:
        """Send a forged message to each flooded member, and repeat that until the flood ends."""
        self._is_flooding = bool(self._flooded)
        if not self._is_flooding:
            return
        roster = self.interpreter.roster
        members = [roster.member_name(name) for name in roster.members]
        for name in self._flooded:
            message = forged_message(self._flood_rng, members, ATTACKER)
            host = self.cluster.hosts.get(name)
            if host is not None and host.keyring is None:
                for _ in self.cluster.faults.packet(str(ATTACKER), name, self._flood_rng):
                    host.receive(host.on_packet, ATTACKER, [message])
        self.cluster.queue.after(FLOOD_INTERVAL, self._send_forged)


def check_scenario(scenario: Scenario) -> None:
    """Raises MootError if the simulator cannot run a scenario. Random steps must be expanded."""
    protocol_of(scenario.cluster)
    for agent in scenario.cluster.agents():
        _check_agent(agent)
    for value in scenario.needed_values:
        if not capabilities_of(scenario.cluster).may_have_value(value):
            raise no_values(value)
    check_operations(scenario, _check_operation)


def _check_operation(operation: op.Operation, roster: Roster) -> None:
    if isinstance(operation, op.Fault):
        check_without_ip_packets(operation)
    op.check_not_custom(operation, "moot")
    if isinstance(operation, op.Add):
        _check_group(roster.group_for(operation))
    if isinstance(operation, op.Restart) and operation.changes_members:
        raise Unsupported("the simulator runs no binaries, and reads no configuration files; leave out --sim")
    if isinstance(operation, op.Join):
        for target in operation.targets:
            if target not in roster.agents:
                raise Unsupported(f"simulated members cannot reach {target}; name a member")


def _check_agent(agent: AgentSpec) -> None:
    if not agent.is_member:
        raise Unsupported("the simulator has no client agents; remove `clients`, or run real agents")
    _check_group(agent.group)


def _check_group(group: Group) -> None:
    """Raises Unsupported if the simulator cannot stand in for a group. For serf, it runs moot's engine."""
    if group.program_kind.has_recipe:
        raise Unsupported(f"the simulator cannot run {program_name(group.program)}; leave out --sim")
    if group.binary is not None:
        raise Unsupported("the simulator runs no binaries; leave out --sim")
    if group.config is not None:
        raise Unsupported("the simulator reads no configuration files; use [cluster.settings], or leave out --sim")

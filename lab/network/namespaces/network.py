"""The `Network` of namespaces."""

import os
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from subprocess import CompletedProcess
from typing import Final

import trio
from msgspec.structs import replace

from moot.gossip.faults.model import Faults, LinkFault
from moot.lab.cluster.status import ClusterAgent, Endpoint, HostLocation, HostNeeds
from moot.lab.history.records import SAMPLE_INTERVAL, STALL_MIN, Carried, Overload, Sample
from moot.lab.interpreter.backend import Scheduler
from moot.lab.language.errors import ClusterError, Unsupported
from moot.lab.language.faults import ActiveFaults, effects, flooded
from moot.lab.language.operations import Fault
from moot.lab.network.addresses import AddressAllocator
from moot.lab.network.commands import finish_command
from moot.lab.network.feed import FaultFeed
from moot.lab.network.flood import check_flood, flood
from moot.lab.network.namespaces.hosts import Host, Hosts
from moot.lab.network.namespaces.permission import DOCKER_ADVICE, enter_user_namespace
from moot.lab.network.ports.forwarding import ForwardedPorts, ReservedPorts
from moot.lab.network.ports.http_sniffer import AF_PACKET, ETH_P_ALL, OWN_TTL
from moot.lab.network.ports.http_tap import HttpExchange
from moot.lab.network.ports.listeners import AF_NETLINK, listening_ports
from moot.lab.network.ports.owner import NETLINK_SOCK_DIAG, OwnerCheck
from moot.lab.network.switch.switch import (
    CheckGossip,
    GetTraffic,
    Plug,
    ResetTraffic,
    SetFaults,
    TakeRecords,
)
from moot.lab.network.switch.switch_process import SwitchProcess
from moot.lab.network.switch.wire import LINK_MTU
from moot.lab.processes.fork_server import Execute
from moot.lab.processes.isolation import can_mount_proc
from moot.lab.processes.mounts import with_link_targets

type NetworkRecord = Sample | Carried | Overload

ATTACKER: Final = "the attacker"
"""The name of the host that floods come from. No agent can have it."""
SAMPLE_INTERVAL_MIN: Final = 0.2
"""Limits the cost of samples on a faster clock, in the machine's seconds."""
PORTS_INTERVAL_MIN: Final = 0.25
HOSTS_PER_SECOND: Final = 40
"""These limit the search for the ports that members have opened."""
WITHOUT_MOUNTS: Final = (
    "this machine forbids mounts, so the members' names do not resolve, and all members share the machine's /tmp, "
    f"/dev/shm and /run, with the sockets of its daemons. In Docker, {DOCKER_ADVICE}"
)
WITHOUT_PROC: Final = (
    "this machine forbids mounting /proc, so members see the wrong processes there, and tools such as ps can fail. "
    f"In Docker, {DOCKER_ADVICE}"
)


class NamespaceAccess:
    """The parts of `Namespaces` that must exist before any thread starts. Raises ConfigError.

    This moves the process into a user namespace. `capture` is the file for all packets, if there is one.
    """

    def __init__(self, capture: Path | None) -> None:
        self.is_root = os.geteuid() == 0
        self.owner = OwnerCheck()
        enter_user_namespace()
        self.can_mount_proc = can_mount_proc()
        self.switch = SwitchProcess(capture)


class Namespaces:
    """Implements `Network`, and keeps the files of the hosts in the cluster's `folder`. Raises ConfigError.

    A host stays when its agent exits, so its kernel refuses packets. When the agent moves, its old host is removed,
    and packets to that address are dropped silently, like those to a pod that has been replaced.
    """

    def __init__(
        self, access: NamespaceAccess, addresses: AddressAllocator, folder: Path, scheduler: Scheduler, speed: float
    ) -> None:
        self.capture_problem: str | None = None
        """Why the capture has ended early, if there is one and it has."""
        self.drop_problem: str | None = None
        """Why a `drop` has let messages pass, if one has."""
        self._switch = access.switch
        self._owner = access.owner
        self._is_root = access.is_root
        self._can_mount_proc = access.can_mount_proc
        self._scheduler = scheduler
        self._speed = speed
        self.least_stall = STALL_MIN
        """The shortest stall that the switch reports, from the next `apply` on."""
        self._addresses = addresses
        self._feed = FaultFeed(scheduler)
        self._hosts = Hosts(folder)
        self._host_of: dict[str, Host] = {}
        self._reserved: dict[str, ReservedPorts] = {}
        self._forwarded: dict[str, ForwardedPorts] = {}
        self._victims: list[ClusterAgent] = []
        self._is_flooding = False
        self._has_visitors = False
        self._sampling = trio.CancelScope()

    @property
    def exposes_cgroups(self) -> bool:
        return self._is_root and self._hosts.lacks_mounts

    @property
    def notes(self) -> list[str]:
        """How the network has adapted to the machine, as sentences for the user."""
        pairs = {ports for forwarded in self._forwarded.values() for ports in forwarded.ports.items()}
        notes = [
            f"port {port} is not available on this machine, so connect to {other} instead; members still use {port}"
            for port, other in sorted(pairs)
            if other != port
        ]
        notes += [
            f"{name} listens on too many ports, so {forwarded.omitted} of them are not forwarded"
            for name, forwarded in self._forwarded.items()
            if forwarded.omitted
        ]
        if self._hosts.lacks_mounts:
            return [WITHOUT_MOUNTS, *notes]
        return notes if self._can_mount_proc else [WITHOUT_PROC, *notes]

    async def run(self, report: Callable[[NetworkRecord], None]) -> None:
        """Report every second what each agent has sent since `admit`, new kinds of packets, and its own failures.

        Times are on the machine's monotonic clock. Raises ClusterError if the network breaks.
        """
        with self._sampling:
            while True:
                await trio.sleep(max(SAMPLE_INTERVAL / self._speed, SAMPLE_INTERVAL_MIN))
                answer = await self._switch.ask(GetTraffic())
                now = time.monotonic()
                for name, sent in answer.traffic.items():
                    if name != ATTACKER:
                        report(Sample(now, name, sent.bytes, sent.packets, datagrams=sent.datagrams))
                for record in await self.take_records():
                    report(record)

    async def take_records(self) -> Sequence[NetworkRecord]:
        """The records that `run` has not reported yet, and now never will, except samples. Raises ClusterError."""
        answer = await self._switch.ask(TakeRecords())
        self.capture_problem = answer.capture_problem
        if answer.unreadable is not None:
            self.drop_problem = f"`drop` has let messages pass, because {answer.unreadable}"
        return answer.records

    async def stop(self) -> None:
        """Call this last, when all agents have exited. Afterwards the capture is complete."""
        self._sampling.cancel()
        await self._switch.stop()
        self._owner.close()

    def check(self, fault: Fault, members: Sequence[ClusterAgent]) -> None:
        check_flood(fault, members)
        for link in effects([fault]).links.values():
            if link.mtu is not None and link.mtu >= LINK_MTU:
                raise Unsupported(f"no packet is larger than {LINK_MTU} bytes in namespaces; choose a smaller MTU")
            if link.port is not None:
                _check_port(link, members)

    async def check_gossip(self) -> None:
        """Raise Unsupported if a `drop` could not decode the gossip that the members have sent lately."""
        answer = await self._switch.ask(CheckGossip())
        if answer.unreadable is not None:
            raise Unsupported(f"`drop` cannot take effect, because {answer.unreadable}")

    async def attach(self, name: str, ports: Mapping[str, int], needs: HostNeeds) -> Endpoint:
        endpoint = Endpoint(self._addresses.next_host(name), dict(ports))
        await self._add_host(name, endpoint, needs)
        try:
            reserved = ReservedPorts(endpoint)
        except OSError as error:
            raise ClusterError(f"cannot reserve the ports of {name} on this machine: {error.strerror}") from None
        if name in self._reserved:  # the agent has moved
            self._reserved[name].close()
        self._reserved[name] = reserved
        return endpoint

    async def wipe(self, agent: ClusterAgent) -> None:
        """Discard the temporary files on an agent's host. Raises OSError."""
        await self._hosts.wipe(self._host_of[agent.name])

    async def admit(self, agent: ClusterAgent) -> None:
        """Forward an agent's ports, and set its `moved_ports`, before its process starts. Raises OSError."""
        await self._switch.ask(ResetTraffic(agent.name))
        self.release(agent)
        self._forwarded[agent.name] = ForwardedPorts(
            agent,
            self._reserved[agent.name],
            partial(self.connect, agent),
            self._owner,
            self._forwarded.values,
            self._scheduler,
        )
        if self._has_visitors:
            await self._overhear(self._forwarded[agent.name])

    async def expect_visitors(self) -> None:
        """From now on, also watch the requests that commands send from the members' hosts. Raises OSError."""
        if not self._has_visitors:
            self._has_visitors = True
            for forwarded in list(self._forwarded.values()):
                await self._overhear(forwarded)

    async def _overhear(self, forwarded: ForwardedPorts) -> None:
        if forwarded.agent.http_port and not forwarded.agent.applies_faults:  # moot's agents report their requests
            host, protocol = self._host_of[forwarded.agent.name], socket.htons(ETH_P_ALL)
            forwarded.overhear(await self._hosts.open_socket(host, socket.SOCK_DGRAM, AF_PACKET, protocol))

    async def follow_ports(self, *, only_with_https: bool) -> None:
        """Also forward the ports that members open besides those of their programs, until cancelled.

        `only_with_https` saves this work for all members but those whose configuration turns on HTTPS.
        """
        while True:
            await trio.sleep(max(PORTS_INTERVAL_MIN, len(self._forwarded) / HOSTS_PER_SECOND))
            for name, forwarded in list(self._forwarded.items()):
                if only_with_https and forwarded.agent.https is None:
                    continue
                host = self._host_of[name]
                with suppress(OSError):  # too many files are open, so the next round tries again
                    kernel = await self._hosts.open_socket(host, socket.SOCK_RAW, AF_NETLINK, NETLINK_SOCK_DIAG)
                    with kernel:
                        forwarded.follow(await listening_ports(kernel, host.address))

    def release(self, agent: ClusterAgent) -> None:
        """Undo `admit`, because the agent's process has exited."""
        if agent.name in self._forwarded:
            self._forwarded.pop(agent.name).close()

    async def reveal(self, agent: ClusterAgent, paths: Sequence[str]) -> None:
        """Keep more of the machine's files visible on an agent's host, even if they are in /tmp."""
        found = await trio.to_thread.run_sync(with_link_targets, paths)
        host = self._host_of[agent.name]
        if mounts := host.mounts:
            mounts.visible = sorted(found.union(mounts.visible))
            await self._hosts.remount(host)

    def host_of(self, agent: ClusterAgent) -> HostLocation:
        return self._host_of[agent.name].location

    async def apply(self, faults: ActiveFaults, members: Sequence[ClusterAgent], keys: Sequence[bytes]) -> None:
        everything = effects(faults)
        passive = {agent.name for agent in members if not agent.applies_faults}
        slow_in_switch = {name: delay for name, delay in everything.slow.items() if name in passive}
        slow_in_agents = {name: delay for name, delay in everything.slow.items() if name not in passive}
        in_switch = Faults(links=everything.links, sides=everything.sides, slow=slow_in_switch)
        names = frozenset(agent.name for agent in members)
        await self._switch.ask(SetFaults(in_switch, names, list(keys), self._speed, self.least_stall))
        await self._feed.publish(replace(everything, links={}, sides={}, slow=slow_in_agents), members)
        await self._set_victims(flooded(faults), members)

    def open_channel(self, agent: ClusterAgent) -> socket.socket:
        return self._feed.open_channel(agent)

    def watch_http(self, agent: ClusterAgent, report: Callable[[HttpExchange], None]) -> None:
        """Report the direct requests to a running agent's port `http`."""
        if agent.name in self._forwarded:  # otherwise the process has already exited
            self._forwarded[agent.name].http_watcher = report

    async def connect(self, agent: ClusterAgent, port: int) -> trio.SocketStream:
        connection = await self._hosts.open_socket(self._host_of[agent.name], socket.SOCK_STREAM)
        try:
            connection.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, OWN_TTL)
            await connection.connect((agent.host, port))
        except BaseException:  # close the socket on cancellation, too
            connection.close()
            raise
        return trio.SocketStream(connection)

    async def run_command(self, agent: ClusterAgent, command: Execute) -> CompletedProcess[bytes]:
        return await finish_command(await self._hosts.start_command(self._host_of[agent.name], command))

    async def _add_host(self, name: str, endpoint: Endpoint, needs: HostNeeds | None) -> None:
        try:
            host, queues = await self._hosts.create(name, endpoint.host, needs)
        except OSError as error:
            raise ClusterError(
                f"cannot create a host for {name} ({error.strerror}); check the sysctls user.max_*_namespaces, "
                "the kernel module veth and the free space in the state folder, or use --network loopback"
            ) from None
        old = self._host_of.get(name)
        self._host_of[name] = host
        try:
            await self._switch.ask(Plug(name, endpoint.host, endpoint.ports), queues)
        finally:
            for queue in queues:
                queue.close()
        if old is not None:
            await self._hosts.remove(old)

    async def _set_victims(self, names: Sequence[str], members: Sequence[ClusterAgent]) -> None:
        self._victims = [agent for agent in members if agent.name in names]
        if self._victims and not self._is_flooding:
            self._is_flooding = True
            try:
                if ATTACKER not in self._host_of:
                    await self._add_host(ATTACKER, Endpoint(self._addresses.attacker, {}), None)
            except BaseException:  # also on cancellation, so that the next call tries again
                self._is_flooding = False
                raise
            self._scheduler.spawn(partial(self._flood, [agent.member for agent in members]))

    async def _flood(self, members: Sequence[str]) -> None:
        host = self._host_of[ATTACKER]
        try:
            await flood(host.address, members, lambda: self._victims, partial(self._hosts.open_socket, host))
        finally:
            self._is_flooding = False


def _check_port(link: LinkFault, members: Sequence[ClusterAgent]) -> None:
    """Raise Unsupported unless a member at one end of the links has the fault's port."""
    if link.source is not None and link.to is not None:
        members = [agent for agent in members if agent.name in link.source | link.to]
    names = sorted({name for agent in members for name in agent.ports})
    if link.port not in names:
        known = ", ".join(names) or "none"
        raise Unsupported(f"none of these members has a port named {link.port}; they have: {known}")

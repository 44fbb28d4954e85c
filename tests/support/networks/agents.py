"""moot and serf agents on the hosts of a network."""

import http.client
import itertools
import json
import re
import socket
from collections.abc import Sequence
from contextlib import closing
from enum import StrEnum
from typing import Any

from moot.agent.serf_rpc.client import RpcClient, RpcMember
from moot.agent.serf_rpc.protocol import VERSION
from moot.gossip.wire.pack import Cursor
from tests.support.networks.hosts import Host, NetworkError
from tests.support.processes import GOSSIP_PORT, HTTP_PORT, MOOT, SERF_RPC_PORT, TIMEOUT, within

GOSSIP = f"meta l4proto {{ tcp, udp }} th dport {GOSSIP_PORT}"
"""The nftables match for packets to the gossip port."""
LOCALHOST = "127.0.0.1"

# Each pattern matches moot's log line and serf's.
FAILED = re.compile(r"(?:member failed: name=|EventMemberFailed: )(\S+)")
USER_EVENT = re.compile(r"(?:user event: name=|Received event: user-event: )(\S+)")

_log_numbers = itertools.count(1)


class Program(StrEnum):
    MOOT = "moot"
    SERF = "serf"


class _ConnectedRpcClient(RpcClient):
    """A client for Serf's RPC on an existing connection, which may belong to another network namespace."""

    def __init__(self, connection: socket.socket) -> None:
        self._seq = 0
        self._cursor = Cursor(waits=True)
        self._records = {}
        self._socket = connection
        self.call("handshake", Version=VERSION)


class HostAgent:
    """A running agent. A host runs one at a time. Raises NetworkError if the agent does not open `control_port`."""

    def __init__(self, host: Host, name: str, command: Sequence[str], control_port: int) -> None:
        self.host, self.name = host, name
        self._log = host.file(f"{name}-{next(_log_numbers)}.log")
        self.process = host.start(command, self._log)
        within(TIMEOUT, lambda: not self.process.is_running() or host.can_connect(LOCALHOST, control_port))
        if not host.can_connect(LOCALHOST, control_port):
            raise NetworkError(f"{name} did not start: {self.log()[-500:].strip()}")

    def log(self) -> str:
        return self._log.read_text(errors="replace")

    def failures(self) -> list[str]:
        """The name of the member in each failure that the agent has logged."""
        return FAILED.findall(self.log())


class Member(HostAgent):
    """A moot or serf agent in a serf pool, controlled through Serf's RPC."""

    def rpc(self) -> RpcClient:
        return _ConnectedRpcClient(self.host.connect(LOCALHOST, SERF_RPC_PORT))

    def members(self) -> dict[str, RpcMember]:
        with self.rpc() as rpc:
            return {member.name: member for member in rpc.members()}

    def alive(self) -> dict[str, str]:
        """The IP address of each member that the agent lists as alive, by name."""
        return {name: member.address.host for name, member in self.members().items() if member.status == "alive"}

    def send_event(self, name: str, payload: bytes = b"") -> None:
        with self.rpc() as rpc:
            rpc.call("event", Name=name, Payload=payload, Coalesce=False)

    def events(self) -> set[str]:
        """The names of the user events that the agent has delivered."""
        return set(USER_EVENT.findall(self.log()))

    def acks(self, timeout: float) -> set[str]:
        """Send a query, and return the members that acknowledge it within `timeout` seconds."""
        expected, senders = set(self.alive()), set()
        with self.rpc() as rpc:
            for reply in rpc.query("hello", ack=True, timeout=timeout):
                senders.add(reply.sender)
                if senders >= expected:
                    break
        return senders

    def has_coordinate(self, name: str) -> bool:
        with self.rpc() as rpc:
            return bool(rpc.call("get-coordinate", Node=name)[b"Ok"])


class NomadStyleAgent(HostAgent):
    """A moot server or client with the defaults of a nomad pool, controlled through HTTP."""

    def get(self, path: str) -> tuple[int, Any]:
        """Send a request, and return the status and the JSON body of the response."""
        with closing(http.client.HTTPConnection(LOCALHOST, HTTP_PORT)) as connection:
            connection.sock = self.host.connect(LOCALHOST, HTTP_PORT)
            connection.request("GET", path)
            with connection.getresponse() as response:
                return response.status, json.load(response)


def start_member(
    host: Host,
    *options: str,
    program: Program = Program.MOOT,
    name: str = "",
    bind: str = "",
    advertise: str = "",
    advertise_port: int = GOSSIP_PORT,
    join: str = "",
) -> Member:
    """Start a member with the profile `lan`. By default, it has the host's name and binds to its IPv4 address.

    It tries to join the IP address or host name `join` until that succeeds. Both programs accept `options` with
    one dash, such as `-encrypt=KEY`.
    """
    name, bind = name or host.name, bind or host.ip
    if program is Program.MOOT:
        command = [*MOOT, "agent", "--pool=serf", f"--bind={bind}", f"--serf-port={GOSSIP_PORT}"]
        command += [f"--http-addr={LOCALHOST}", f"--ipc-addr={LOCALHOST}", "--log-level=info,serf=debug"]
    else:
        command = ["serf", "agent", f"-bind={_with_port(bind, GOSSIP_PORT)}"]
    if advertise:
        command.append(f"-advertise={_with_port(advertise, advertise_port)}")
    if join:
        command += [f"-retry-join={_with_port(join, GOSSIP_PORT)}", "-retry-interval=1s"]
    return Member(host, name, [*command, f"-node={name}", *options], SERF_RPC_PORT)


def start_nomad_style(host: Host, *options: str, name: str = "") -> NomadStyleAgent:
    """Start `moot agent` with these options. Its HTTP API must listen on 127.0.0.1."""
    name = name or host.name
    return NomadStyleAgent(host, name, [*MOOT, "agent", f"--node={name}", *options], HTTP_PORT)


def all_agree(members: Sequence[Member]) -> bool:
    """Whether each of these members lists exactly these members as alive."""
    names = {member.name for member in members}
    return all(set(member.alive()) == names for member in members)


def _with_port(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

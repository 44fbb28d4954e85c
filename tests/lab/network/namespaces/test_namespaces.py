"""In namespaces, the faults apply to the packets of the real kernel, and the machine reaches every member."""

import os
import re
import signal
import socket
import stat
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple

import pytest

from moot.common.errors import ConfigError
from moot.http.client.api import ApiClient
from moot.lab.cluster.client import Cluster
from moot.lab.language.errors import ClusterError, Refused
from moot.lab.language.spec import build_spec
from moot.lab.network.switch.pcap import CaptureWriter, read_packets
from tests.cli.commands import moot
from tests.conftest import require_tool
from tests.support.agents import do, reach, run_cluster
from tests.support.namespaces import HostSockets
from tests.support.processes import MOOT, TIMEOUT, Piped, until

pytestmark = [pytest.mark.slow, pytest.mark.live]
SILENCE = 0.3
"""How long to wait for something that must not happen, in seconds."""
UDP_HEADERS = 28


class Pair(NamedTuple):
    cluster: Cluster
    one: HostSockets
    two: HostSockets

    def udp(self, port: int = 0) -> tuple[socket.socket, socket.socket]:
        """A socket of member 1, and the socket of member 2 that it is connected to."""
        sender = self.one.udp()
        receiver = self.two.udp(port)
        sender.connect(receiver.getsockname())
        return sender, receiver

    def connect(self, port: str, timeout: float = TIMEOUT) -> None:
        with self.one.tcp() as connection:
            connection.settimeout(timeout)
            connection.connect((self.two.agent.host, self.two.agent.ports[port]))


@pytest.fixture(scope="module")
def running_pair(user_namespaces: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("run")))
        with (
            run_cluster("pair", size=2, network="namespaces") as cluster,
            HostSockets(cluster, "pair-1") as one,
            HostSockets(cluster, "pair-2") as two,
        ):
            yield Pair(cluster, one, two)


@pytest.fixture
def pair(running_pair: Pair) -> Iterator[Pair]:
    yield running_pair
    do(running_pair.cluster, "clear")


def test_reject_refuses_tcp_and_udp(pair: Pair) -> None:
    sender, _ = pair.udp()
    do(pair.cluster, "reject 1>2")
    with pytest.raises(ConnectionRefusedError):
        pair.connect("http")
    sender.send(b"odd")
    with pytest.raises(ConnectionRefusedError):
        sender.recv(1)


@pytest.mark.parametrize("address", ["192.0.2.1", "127.99.0.1"])
def test_the_outside_refuses_at_once(pair: Pair, address: str) -> None:
    with pytest.raises(ConnectionRefusedError):
        pair.one.tcp().connect((address, 53))


def test_multicast_and_broadcast_meet_the_faults_of_each_link(pair: Pair) -> None:
    group = "239.255.0.1"
    sender = pair.one.udp()
    sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    receiver = pair.two.udp(host="0.0.0.0")
    receiver.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(group) + bytes(4))
    addresses = [group, "255.255.255.255", f"{pair.one.agent.host.rpartition('.')[0]}.255"]
    for operation in ("reject 1>2", "heal"):
        do(pair.cluster, operation)
        for address in addresses:
            sender.sendto(f"{operation} {address}".encode(), (address, receiver.getsockname()[1]))
    assert [receiver.recv(99).decode() for _ in addresses] == [f"heal {address}" for address in addresses]


def test_a_forwarded_port_refuses_web_pages_and_closed_sockets(pair: Pair) -> None:
    agent = pair.two.agent

    def status(**headers: str) -> int:
        connection.request("GET", "/v1/regions", headers=headers)
        with connection.getresponse() as response:
            assert (b"moot: requests from other sites" in response.read()) == (response.status == 403)
            return response.status

    with closing(HTTPConnection(f"::ffff:{agent.host}", agent.http_port)) as connection:
        assert [status(), status(Origin="http://evil.example")] == [200, 403]

    supervisor = pair.cluster.status().pid
    os.kill(supervisor, signal.SIGSTOP)  # so that the socket is closed before the supervisor accepts it
    try:
        with socket.create_connection((agent.host, agent.http_port)) as anonymous:
            anonymous.sendall(b"PUT /v1/agent/join?address=127.77.0.99:1 HTTP/1.1\r\nContent-Length: 0\r\n\r\n")
    finally:
        os.kill(supervisor, signal.SIGCONT)
    time.sleep(SILENCE)
    assert "127.77.0.99" not in (pair.cluster.folder / "pair-2.log").read_text()


def test_mtu_drops_large_packets_silently(pair: Pair) -> None:
    sender, receiver = pair.udp()
    do(pair.cluster, "mtu 1280")
    for size in (1281, 4000, 1280):
        sender.send(bytes(size - UDP_HEADERS))
    assert len(receiver.recv(5000)) == 1280 - UDP_HEADERS
    assert sender.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0
    with pytest.raises(Refused, match="choose a smaller MTU"):
        do(pair.cluster, "mtu 1500")


def test_an_open_connection_sends_single_segments_while_a_fault_needs_them(pair: Pair) -> None:
    listener = pair.two.tcp()
    listener.listen()
    sender = pair.one.tcp()
    sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1200)
    sender.connect(listener.getsockname())
    data = os.urandom(30_000)
    with listener.accept()[0] as receiver, receiver.makefile("rb") as received:
        receiver.settimeout(TIMEOUT)
        for operation in ("mtu 1280", "heal", "mtu 1280"):
            do(pair.cluster, operation)
            sender.sendall(data)
            assert received.read(len(data)) == data


def test_full_and_small_packets_keep_their_order(pair: Pair) -> None:
    sender, receiver = pair.udp()
    sizes = [1500 - UDP_HEADERS, 10] * 20
    for size in sizes:
        sender.send(bytes(size))
    assert [len(receiver.recv(1500)) for _ in sizes] == sizes


def test_a_fault_on_one_port_leaves_the_others_alone(pair: Pair) -> None:
    do(pair.cluster, "cut 2 port rpc")
    pair.connect("http")
    with pytest.raises(TimeoutError):
        pair.connect("rpc", SILENCE)
    with pytest.raises(Refused, match="has a port named raft; they have: gossip, http, rpc"):
        do(pair.cluster, "cut 2 port raft")


def test_a_fault_on_a_port_applies_in_both_directions_and_to_fragmented_datagrams(pair: Pair) -> None:
    sender, receiver = pair.udp(pair.two.agent.rpc_port)
    do(pair.cluster, "duplicate 100% port rpc")
    sender.send(b"small")
    assert [receiver.recv(9), receiver.recv(9)] == [b"small", b"small"]
    receiver.sendto(b"back", sender.getsockname())
    assert [sender.recv(9), sender.recv(9)] == [b"back", b"back"]
    do(pair.cluster, "heal")
    do(pair.cluster, "delay 200ms port rpc")
    began = time.monotonic()
    sender.send(bytes(5000))
    assert len(receiver.recv(6000)) == 5000
    assert time.monotonic() - began >= 0.2


def test_the_machine_reaches_a_member_that_is_cut_off_except_for_gossip(pair: Pair) -> None:
    do(pair.cluster, "partition 1 2")
    with pytest.raises(TimeoutError):
        pair.connect("http", SILENCE)
    assert ApiClient(pair.two.agent.url, timeout=TIMEOUT).members()["ServerName"] == "pair-2"
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((pair.two.agent.host, pair.two.agent.gossip_port))


def test_exec_runs_without_capabilities_and_passes_on_signals(pair: Pair) -> None:
    script = (
        "trap 'exit 7' TERM; echo $(uname -n) $MOOT_ADDR $(grep CapEff /proc/$$/status); while sleep 0.05; do :; done"
    )
    with Piped(*MOOT, "cluster", "exec", "2", "--", "sh", "-c", script) as command:
        assert command.stdout.readline().split() == ["pair-2", pair.two.agent.url, "CapEff:", "0000000000000000"]
        command.terminate()
        assert command.wait(TIMEOUT) == 7
    assert "all selects 2 members; choose one" in moot("cluster", "exec", "all", "--", "true").stderr


@pytest.mark.usefixtures("user_namespaces", "own_state_folder")
def test_a_dead_switch_ends_the_cluster_and_its_commands() -> None:
    script = "setsid sleep 600 & echo started; sleep 600"
    with (
        run_cluster(size=1, network="namespaces") as cluster,
        Piped(*MOOT, "cluster", "exec", "1", "--", "sh", "-c", script) as command,
    ):
        assert command.stdout.readline() == "started\n"
        supervisor = cluster.status().pid
        children = Path(f"/proc/{supervisor}/task/{supervisor}/children").read_text().split()
        (switch,) = [pid for pid in children if Path(f"/proc/{pid}/comm").read_text() == "moot-switch\n"]
        os.kill(int(switch), signal.SIGKILL)
        with pytest.raises(ClusterError, match="has died, because the process moot-switch"):
            reach(cluster, "1 failed")
        assert command.wait(TIMEOUT) == 128 + signal.SIGKILL
        assert command.stdout.read() == ""  # no process has kept the pipe open


@pytest.mark.usefixtures("user_namespaces", "own_state_folder")
def test_ports_close_with_their_agent_and_an_old_address_drops_packets() -> None:
    with run_cluster(pool="serf", size=2, network="namespaces") as cluster, HostSockets(cluster, "moot-1") as one:
        old = cluster.status().agents[1]
        do(cluster, "kill 2")
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((old.host, old.http_port))
        with pytest.raises(OSError, match="in use"):
            socket.create_server((old.host, old.http_port))
        with pytest.raises(ConnectionRefusedError):
            one.tcp().connect((old.host, old.http_port))
        do(cluster, "move 2")
        assert ApiClient(cluster.status().agents[1].url, timeout=TIMEOUT).members()["Members"]
        connection = one.tcp()
        connection.settimeout(SILENCE)
        with pytest.raises(TimeoutError):
            connection.connect((old.host, old.http_port))
        do(cluster, "flood 1")
        until(lambda: any(name.startswith("ghost") for name in cluster.status().views["moot-1"]), "forged members")


@pytest.mark.usefixtures("user_namespaces", "own_state_folder")
def test_a_capture_has_every_packet_and_marks_the_dropped_ones(tmp_path: Path) -> None:
    path = tmp_path / "packets.pcap"
    path.touch(0o644)
    began = time.time()
    with Cluster.start(build_spec(size=2, network="namespaces"), "moot", capture=path) as cluster:
        cluster.start_agents()
        with HostSockets(cluster, "moot-1") as one:
            target = (cluster.status().agents[1].host, 9)
            do(cluster, "cut 2")
            one.udp().sendto(b"first marker", target)
            do(cluster, "heal")
            one.udp().sendto(b"second marker", target)
    packets = [packet for packet in read_packets(path) if packet.data[9] == socket.IPPROTO_UDP]
    markers = [packet for packet in packets if packet.data.endswith(b"marker")]
    found = [(packet.data[UDP_HEADERS:], packet.is_lost) for packet in markers]
    assert found == [(b"first marker", True), (b"second marker", False)]
    assert began < markers[0].at < markers[1].at < time.time()
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_tshark_reads_a_capture_and_finds_the_dropped_packets(tmp_path: Path) -> None:
    tshark = require_tool("tshark", "Debian's package tshark")
    packet = bytes.fromhex("4500001e 00004000 40113c32 7f4d0001 7f4d0002 30393039 000a0000 6869")
    writer = CaptureWriter(tmp_path / "packets.pcap")
    writer.add(packet, is_lost=False)
    writer.add(packet, is_lost=True)
    writer.close()
    options = ["-Y", "frame.len > ip.len && !_ws.malformed", "-Tfields", "-eframe.number", "-eudp.payload"]
    done = subprocess.run([tshark, "-r", tmp_path / "packets.pcap", *options], capture_output=True, check=True)
    assert done.stdout.split() == [b"2", b"6869"]


def test_another_file_is_not_read_as_a_capture() -> None:
    with pytest.raises(ConfigError, match="is not a capture"):
        list(read_packets(Path(__file__)))


@pytest.mark.usefixtures("own_state_folder")
def test_the_loopback_network_refuses_exec_and_captures(tmp_path: Path) -> None:
    with pytest.raises(ClusterError, match="--network namespaces"):
        Cluster.start(build_spec(size=1), "moot", capture=tmp_path / "packets.pcap")
    with run_cluster(size=1):
        done = moot("cluster", "exec", "1", "--", "true")
    assert done.returncode == 1
    assert "--network namespaces" in done.stderr


@pytest.mark.usefixtures("user_namespaces")
def test_forbidden_namespaces_are_reported_with_the_remedy(own_state_folder: Path) -> None:
    forbid = 'echo 0 > /proc/sys/user/max_user_namespaces || exit 77; exec "$@"'
    up = [*MOOT, "cluster", "up", "1", "--network", "namespaces"]
    with Piped("unshare", "--map-root-user", "sh", "-c", forbid, "sh", *up) as command:
        code, errors = command.finish()
    if code == 77:
        pytest.skip("/proc/sys is read-only, as in a container")
    assert code == 1
    page = (Path(__file__).parents[4] / "docs/reference/cluster-reference.md").read_text()
    (section,) = re.findall(r"### Allowing namespaces([^#]+)", page)
    for remedy in (*re.findall(r"`(.+?)`", section), "--network loopback"):
        assert remedy in errors
    assert list(own_state_folder.iterdir()) == []

"""What moot does differently on macOS. See docs/reference/limits.md."""

import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
import trio

from moot.common.errors import ConfigError
from moot.gossip.address import Address
from moot.gossip.counters import Counters
from moot.gossip.net.transport import Transport
from moot.lab.cluster import discovery
from moot.lab.cluster.client import find
from moot.lab.cluster.folder_lifecycle import ClusterFolder
from moot.lab.cluster.status import ClusterAgent, Endpoint
from moot.lab.history.records import EventDelivered
from moot.lab.language.errors import Unsupported
from moot.lab.language.roster import Roster
from moot.lab.language.spec import build_spec
from moot.lab.network.shared_host import BLOCK_SIZE, PortAllocator
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.output import Entry
from moot.lab.programs.recipe.polling import KnownAgents
from moot.lab.programs.recipe.requirements import check_on_shared_host
from moot.testing import BlockingCluster
from tests.cli.commands import moot
from tests.conftest import require_tool
from tests.support.agents import KEY, do, reach, run_cluster
from tests.support.processes import TIMEOUT, Net, is_running, ps, until

pytestmark = [pytest.mark.usefixtures("own_state_folder"), pytest.mark.macos]
only_macos = pytest.mark.skipif(sys.platform == "linux", reason="`make test-like-macos` runs this test")
PORTS = {"http": 4646, "gossip": 4648}


@pytest.mark.parametrize("code", ["import moot.__main__; moot.__main__.main()", "import moot; moot.member"])
def test_windows_users_are_pointed_to_wsl(code: str) -> None:
    command = [sys.executable, "-c", f"import sys; sys.platform = 'win32'; {code}"]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 1
    assert "On Windows, install it inside WSL" in done.stderr


@only_macos
def test_namespaces_are_not_the_default_and_are_refused() -> None:
    assert build_spec(serf=1).network_kind == "loopback"
    assert "namespaces exist only on Linux" in moot("cluster", "up", "--network", "namespaces").stderr


# one address for all agents


def test_clusters_on_one_address_get_different_ports_and_regain_them() -> None:
    host = Net().host()  # apart from real clusters
    first = PortAllocator(host, {}, [])
    with socket.socket(type=socket.SOCK_DGRAM) as taken:
        taken.bind((host, 20_002))
        endpoints = {f"a-{number}": first.next(f"a-{number}", PORTS) for number in range(BLOCK_SIZE // 2)}
    assert endpoints["a-0"] == Endpoint(host, {"http": 20_001, "gossip": 20_003})
    assert endpoints["a-49"] == Endpoint(host, {"http": 20_101, "gossip": 20_102})
    with pytest.raises(ConfigError, match="another cluster is using the ports 20"):
        PortAllocator(host, endpoints, [])
    first.close()

    second = PortAllocator(host, {}, endpoints.values())
    assert second.next("b-1", PORTS).ports["http"] == 20_201
    again = PortAllocator(host, endpoints, [])
    assert again.next("a-49", PORTS) == endpoints["a-49"]
    assert again.next("a-50", PORTS).ports["http"] == 20_301
    assert again.next("a-0", PORTS | {"dns": 8600}).ports == endpoints["a-0"].ports | {"dns": 20_303}
    second.close()
    again.close()


def test_a_sender_is_known_by_its_host_only_if_it_has_that_to_itself() -> None:
    roster = Roster(build_spec(size=3))
    for name, address in ("moot-1", "127.0.0.1:1"), ("moot-2", "127.0.0.1:2"), ("moot-3", "127.77.0.3:1"):
        roster.place(name, address)
    senders = map(roster.sender_at, ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:50000", "127.77.0.3:50000"])
    assert list(senders) == ["moot-1", "moot-2", "", "moot-3"]


@only_macos
def test_a_recipe_recognizes_members_by_their_ports_or_names() -> None:
    agents = [ClusterAgent(f"a-{n}", f"a-{n}", "my", "127.0.0.1", {"gossip": n, "http": 10 + n}) for n in (1, 2)]
    known = KnownAgents(lambda: agents)
    known.refresh()
    assert known.identify(Entry("01HX", "http://127.0.0.1:11/", "alive"), set()) == ("a-1", "127.0.0.1:1")
    assert known.identify(Entry("a-1", "127.0.0.1", "alive"), set()) == ("a-1", "127.0.0.1:1")
    assert known.identify(Entry("01HX", "127.0.0.1", "alive"), set()) == ("01HX", "127.0.0.1")
    assert known.identify(Entry("", "127.0.0.1:21", "alive"), set()) == ("127.0.0.1:21", "127.0.0.1:21")


@only_macos
def test_the_raft_port_of_a_leader_or_a_voter_names_its_member() -> None:
    agents = [ClusterAgent(f"a-{n}", f"a-{n}", "my", "127.0.0.1", {"gossip": n, "raft": 10 + n}) for n in (1, 2)]
    known = KnownAgents(lambda: agents)
    known.refresh()
    assert [known.with_gossip_addresses(each) for each in ("127.0.0.1:12", "", None)] == ["127.0.0.1:2", "", None]
    assert known.with_gossip_addresses(["127.0.0.1:12", "127.0.0.1:99"]) == ["127.0.0.1:2", "127.0.0.1:99"]


@only_macos
@pytest.mark.slow
@pytest.mark.live
def test_consul_has_a_leader_and_voters() -> None:
    require_tool("consul", "HashiCorp's consul")
    with BlockingCluster(3, program="consul", timeout=90) as cluster:
        cluster.until("voters=3")
        assert len(cluster.do("restart leader").agents) == 1


def test_an_operation_that_names_a_member_by_its_host_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "my.toml"
    file.write_text('command = "true"\n[operations]\njoin.run = "echo $target"\nprune.run = "echo $member_host"')
    for verb, problem in ("join", "no port is named gossip"), ("prune", "it uses $member_host"):
        with pytest.raises(Unsupported, match=re.escape(problem)):
            check_on_shared_host(load_recipe(str(file)), verb)
    check_on_shared_host(load_recipe("nomad"), "join")


# system calls


def test_a_clusters_directory_may_have_a_long_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / ("x" * 120)))
    folder = ClusterFolder.create("a", discovery.Purpose.USER, numbered=False)
    with folder.listener, socket.socket(socket.AF_UNIX) as client, discovery.socket_path(folder.path) as address:
        client.connect(address)
    folder.remove()


@only_macos
async def test_a_refused_connection_reveals_whether_the_udp_port_is_closed_too() -> None:
    transport = Transport.bind("127.0.0.1", 0, Counters())
    refused: list[Address] = []
    transport.report_refusals(refused.append)
    with closing(PortAllocator("127.0.0.1", {}, [])) as ports, socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.bind(("127.0.0.1", ports.next("peer", PORTS).ports["gossip"]))
        peer = Address.parse(*udp.getsockname())
        while not refused:  # the port is open at the first attempt, and an attempt may time out
            with pytest.raises(ConnectionRefusedError), trio.fail_after(TIMEOUT):
                await transport.dial(peer)
            assert udp.fileno() < 0 or not refused
            udp.close()
    assert refused == [peer]
    transport.close()


# real clusters


@pytest.mark.live
@only_macos
def test_an_encrypted_cluster_is_used_by_names_and_starts_again_at_its_addresses(tmp_path: Path) -> None:
    # The clusters of other tests take the lowest free ports, and must not get ours while this one is stopped.
    with closing(PortAllocator("127.0.0.1", {}, [])) as low_ports:
        low_ports.next("other", {str(number): 0 for number in range(20 * BLOCK_SIZE)})
        assert moot("cluster", "up", "2", "--detach", "--encrypt").returncode == 0
    cluster = find()
    first, second = cluster.status().agents
    assert moot("members", "--address", "2").stderr.startswith(f"moot-2 ({second.url}) sees 2 alive")
    assert moot("keys", "list", "--address", second.url).returncode == 0
    assert cluster.token_for(first.http) not in ps(first.pid, "args")

    def has_named_the_sender() -> bool:
        do(cluster, "event hello by 1")  # another one, in case an event has arrived by TCP
        return ("moot-2", "moot-1") in [(event.agent, event.sender) for event in cluster.history().of(EventDelivered)]

    until(has_named_the_sender, "an event with its sender")
    chaos = subprocess.run("moot chaos loss 10% 1>2", shell=True, cwd=tmp_path, capture_output=True)
    assert b"the shell took the arrow for a redirection" in chaos.stderr

    assert moot("cluster", "stop").returncode == 0
    assert moot("cluster", "start").returncode == 0
    assert [agent.gossip for agent in find().status().agents] == [first.gossip, second.gossip]
    reach(find(), "agreed")


@pytest.mark.live
@only_macos  # tests/cli/lab/test_cluster.py has the test for Linux
@pytest.mark.parametrize("victims", ["supervisor", "fork server", "both"])
def test_no_agent_remains_after_kill_9(victims: str) -> None:
    with run_cluster(size=2, keys=(KEY,)) as cluster:
        if victims != "both":  # nobody would be left to end a paused agent
            do(cluster, "pause 1")
        status = cluster.status()
        fork_server = int(ps(status.agents[0].pid, "ppid"))
        if victims == "both":
            os.kill(fork_server, signal.SIGSTOP)
        if victims != "fork server":
            os.kill(status.pid, signal.SIGKILL)
        if victims != "supervisor":
            os.kill(fork_server, signal.SIGKILL)
        pids = [status.pid, fork_server, *(agent.pid for agent in status.agents)]
        until(lambda: not any(map(is_running, pids)), "the end of all processes")

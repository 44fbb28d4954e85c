"""In namespaces, a member is a host: for its program, for the commands of its recipe, and for `moot cluster exec`."""

import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from moot.lab.cluster.client import Cluster
from moot.lab.language.spec import build_spec
from moot.lab.network.namespaces.permission import NOBODY
from tests.cli.commands import moot
from tests.support.agents import do
from tests.support.processes import MOOT, TIMEOUT, Piped, until

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("user_namespaces", "own_state_folder")]

LOOK = """
import os, socket
address = socket.gethostbyname(socket.gethostname())
notes = [open(f"{folder}/note").read() for folder in ("/tmp", "/run", "/dev/shm")]
ipc = os.readlink("/proc/self/ns/ipc")
print(address, socket.gethostbyaddr(address)[0], *notes, os.environ.get("http_proxy"), os.getuid(), ipc)
"""
MEMBER = f"""
import socket, time
for folder in ("/tmp", "/run", "/dev/shm"):
    with open(f"{{folder}}/note", "a") as note:
        note.write(socket.gethostname()[-1])
{LOOK}
time.sleep(600)
"""
RECIPE = """
command = "$python $here/member.py"
ready = { run = "test -s /dev/shm/note" }
operations.look = { run = ["sh", "-c", "$python $here/look.py > $here/seen"] }
"""
SERVER = """
command = "$python -m http.server $http"
ports = {{ http = {port} }}
root = {root}
operations.look = {{ run = ["sh", "-c", "id -u; cat /proc/$$$$/comm"], pattern = '^0\\nsh$' }}
"""


@contextmanager
def run_recipe(folder: Path, recipe: str) -> Iterator[Cluster]:
    (folder / "host.toml").write_text(recipe)
    with Cluster.start(build_spec(size=1, program=str(folder / "host.toml")), "moot") as cluster:
        cluster.start_agents()
        yield cluster


def run_on(member: int, *command: str) -> str:
    arguments = [*MOOT, "cluster", "exec", str(member), "--", *command]
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=TIMEOUT)
    assert done.returncode == 0, done
    return done.stdout


def test_a_program_its_commands_and_exec_share_one_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:9")
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    (tmp_path / "member.py").write_text(MEMBER)
    (tmp_path / "look.py").write_text(LOOK)

    def check(number: int, note: str) -> str:
        """Returns the member's IPC namespace."""
        agent = cluster.status().agents[number - 1]
        seen = run_on(number, sys.executable, "-c", LOOK)
        *facts, ipc = seen.split()
        assert facts == [agent.host, agent.name, note, note, note, "None", str(os.getuid() or NOBODY)]
        do(cluster, f"call look by {number}")
        assert (tmp_path / "seen").read_text() == seen
        assert (cluster.folder / f"{agent.name}.log").read_text().endswith(seen)
        return ipc

    def wait_for_lines(name: str, count: int) -> None:
        log = cluster.folder / f"{name}.log"
        until(lambda: log.read_text().count("\n") == count, "the output of a program that does not flush")

    with run_recipe(tmp_path, RECIPE) as cluster:
        do(cluster, "add")
        do(cluster, "move 1")
        wait_for_lines("moot-1", 2)
        wait_for_lines("moot-2", 1)
        assert len({check(1, "11"), check(2, "2"), os.readlink("/proc/self/ns/ipc")}) == 3
        assert run_on(2, "getent", "hosts", "moot-1").split() == [cluster.status().agents[0].host, "moot-1"]
        do(cluster, "kill 1")
        assert run_on(1, "cat", "/tmp/note", "/run/note") == "1111"
        shell = [*MOOT, "cluster", "exec", "1", "--", "sh", "-c", "echo; read _; cat /tmp/note /run/note"]
        with subprocess.Popen(shell, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as visitor:
            assert visitor.stdout is not None
            visitor.stdout.readline()
            do(cluster, "start 1 fresh")
            assert visitor.communicate(timeout=TIMEOUT)[0] == b"11"


def test_exec_sees_its_own_folder_in_tmp_and_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with (
        run_recipe(tmp_path, 'command = "sleep 600"\nready.run = "true"'),
        tempfile.TemporaryDirectory(dir="/tmp") as here,
        tempfile.TemporaryDirectory(dir="/tmp") as elsewhere,
        monkeypatch.context() as patch,
    ):
        patch.chdir(here)
        Path("file").write_text("mine")
        assert run_on(1, "sh", "-c", f"cat file {here}/file; test ! -e {elsewhere}") == "minemine"


def test_a_port_that_is_taken_moves_only_on_the_machine(tmp_path: Path) -> None:
    with socket.create_server(("", 0)) as taken:
        port = taken.getsockname()[1]
        with run_recipe(tmp_path, SERVER.format(port=port, root="false")) as cluster:
            (agent,) = cluster.status().agents
            assert build_opener(ProxyHandler({})).open(agent.url, timeout=TIMEOUT).read()
            inside = f"http://{agent.host}:{port}"
            assert run_on(1, "printenv", "MOOT_ADDR") == f"{inside}\n"
            ask = "from moot.cli.names import *; print(find_agent()[0], resolve_address('1'))"
            assert run_on(1, "env", "-u", "MOOT_ADDR", sys.executable, "-c", ask).split() == 2 * [inside]
            assert f"connect to {agent.moved_ports['http']} instead" in moot("cluster", "status").stderr


def test_root_has_low_ports_and_raw_sockets_and_leaves_nothing(tmp_path: Path) -> None:
    script = """
import os, shutil, socket
socket.socket(type=socket.SOCK_RAW, proto=socket.IPPROTO_ICMP)
os.makedirs("/tmp/locked/inner")
shutil.chown("/tmp/locked", "nobody")
for folder in ("/tmp/locked/inner", "/tmp/locked", "/tmp"):
    os.chmod(folder, 0)
print(os.getuid())
"""
    with run_recipe(tmp_path, SERVER.format(port=80, root="true")) as cluster:
        do(cluster, "call look by 1")
        assert run_on(1, sys.executable, "-c", script) == "0\n"
        cluster.stop()
    assert moot("cluster", "down", "--name", "moot").returncode == 0
    assert not (cluster.folder / "tmp").exists()


@pytest.mark.parametrize("root", ["false", "true"])
def test_members_can_ping_each_other_without_capabilities(tmp_path: Path, root: str) -> None:
    if os.statvfs("/proc/sys").f_flag & os.ST_RDONLY:
        pytest.skip("/proc/sys is read-only, as in a container")
    script = """
import socket
ping = socket.socket(type=socket.SOCK_DGRAM, proto=socket.IPPROTO_ICMP)
echo_request = bytes([8, 0, 0, 0, 0, 0, 0, 1])
ping.sendto(echo_request, ("moot-2", 0))
print(ping.recvfrom(100)[1][0])
"""
    with run_recipe(tmp_path, f'command = "sleep 600"\nready.run = "true"\nroot = {root}') as cluster:
        do(cluster, "add")
        assert run_on(1, sys.executable, "-c", script).strip() == cluster.status().agents[1].host


def test_a_machine_without_mounts_gets_a_cluster_and_a_note() -> None:
    forbid = 'echo 0 > /proc/sys/user/max_mnt_namespaces || exit 77; exec "$@"'
    run = [*MOOT, "cluster", "run", "1", "--network", "namespaces", "--", *MOOT, "cluster", "exec", "1", "true"]
    with Piped("unshare", "--map-root-user", "sh", "-c", forbid, "sh", *run) as command:
        code, errors = command.finish()
    if code == 77:
        pytest.skip("/proc/sys is read-only, as in a container")
    assert code == 0, errors
    assert "this machine forbids mounts" in errors

"""A host: network, mount and PID namespaces, and the processes, sockets and firewall rules in them."""

import itertools
import os
import re
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from tests.support.processes import TIMEOUT

INIT_PROCESS = str(Path(__file__).with_name("init_process.py"))
IS_ROOT = os.geteuid() == 0

# A private /run holds the host's files, and hides the real machine's name service daemons.
SET_UP = """
mount --no-mtab -t tmpfs none /run
for file in /etc/hosts /etc/resolv.conf; do
    target=$(readlink -m $file)
    case $target in /run/*) mkdir -p "${target%/*}"; touch "$target" ;; esac
    touch /run/${file##*/}
    mount --no-mtab --bind /run/${file##*/} $file
done
echo 127.0.0.1 localhost >/etc/hosts
ip link set lo up
echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad  # new IPv6 addresses are usable at once
"""


class NetworkError(Exception):
    """A network could not be built or changed."""


def search_path() -> str:
    """PATH, with this Python's scripts and with the directories of `ip` and `nft`, which users often lack."""
    return f"{Path(sys.executable).parent}:{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"


def _environment() -> dict[str, str]:
    return {**os.environ, "PATH": search_path(), "XDG_STATE_HOME": "/run/state"}


@dataclass(frozen=True)
class Rule:
    """An nftables rule, such as `Rule("input", "udp dport 53", "drop")`. Without an action, it only counts packets.

    The hooks `prerouting` and `postrouting` are for NAT, and see only the first packet of each flow.
    """

    hook: Literal["input", "output", "forward", "prerouting", "postrouting"]
    match: str
    action: str = ""


@dataclass(frozen=True)
class AppliedRules:
    """Rules that `Host.apply` has put into an nftables table."""

    host: Host
    table: str

    def packets(self) -> int:
        """How many packets have matched the rules."""
        listing = self.host.shell(f"nft list table inet {self.table}")
        return sum(map(int, re.findall(r"counter packets (\d+)", listing)))

    def remove(self) -> None:
        self.host.shell(f"nft delete table inet {self.table}")


class HostProcess:
    """A program that runs on a host. Its parent is `nsenter`, which exits when the program does."""

    def __init__(self, command: Sequence[str], log: Path) -> None:
        with log.open("ab") as output:
            # In its own process group, a stopped nsenter gets SIGHUP and SIGCONT if this process dies.
            self._nsenter = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=_environment(), process_group=0
            )

    @property
    def pid(self) -> int:
        """The program's pid as this process sees it. Raises ProcessLookupError if the program has exited."""
        parent = self._nsenter.pid
        if self.is_running() and (children := Path(f"/proc/{parent}/task/{parent}/children").read_text()):
            return int(children)
        raise ProcessLookupError("the program is not running")

    def is_running(self) -> bool:
        return self._nsenter.poll() is None

    def pause(self) -> None:
        self._signal_all(signal.SIGSTOP)
        if self.is_running():  # if nsenter stopped only after this process had died, nothing would resume it
            os.waitid(os.P_PID, self._nsenter.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self) -> None:
        self._signal_all(signal.SIGCONT)

    def kill(self) -> None:
        """Kill the program, and wait until its ports are closed."""
        with suppress(ProcessLookupError):
            os.kill(self.pid, signal.SIGKILL)
        self.resume()
        self._nsenter.wait(TIMEOUT)

    def _signal_all(self, number: signal.Signals) -> None:
        if self.is_running():
            os.killpg(self._nsenter.pid, number)


class Host:
    """A host with only a loopback interface. `Network` creates hosts and connects them. Raises NetworkError.

    Without root, the first host of a network creates a user namespace, and the others share it through `sibling`.
    """

    def __init__(self, name: str, sibling: Host | None = None) -> None:
        self.name = name
        self.ip = self.ip6 = ""
        """The addresses that `Network` has given to the host, if any."""
        self._processes: list[HostProcess] = []
        self._tables = itertools.count(1)
        self._init_lock = threading.Lock()
        self._init_socket, other_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        command = [*_unshare(sibling), "sh", "-ec", SET_UP + 'exec "$@"', "sh", sys.executable, "-IS", INIT_PROCESS]
        with other_end:
            self._init = subprocess.Popen(
                command,
                stdin=other_end.fileno(),
                stderr=subprocess.PIPE,
                text=True,
                env=_environment(),
                process_group=0,
            )
        if not (reported_pid := self._init_socket.recv(64)):
            self._init_socket.close()
            raise NetworkError(f"cannot create namespaces: {self._init.communicate(timeout=TIMEOUT)[1].strip()}")
        self.pid = int(reported_pid)

    def close(self) -> None:
        """End the host and all its processes."""
        self._init_socket.close()
        for process in self._processes:
            process.resume()  # nsenter must reap the program before the namespace can end
        self._init.communicate(timeout=TIMEOUT)
        for process in self._processes:
            process.kill()

    def file(self, name: str) -> Path:
        """The path at which this process sees the host's /run/NAME. `hosts` and `resolv.conf` also appear in /etc."""
        return Path(f"/proc/{self.pid}/root/run/{name}")

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command on the host, and return its exit code and output."""
        return subprocess.run(
            self._inside(command), input="", capture_output=True, text=True, env=_environment(), timeout=TIMEOUT
        )

    def shell(self, *lines: str) -> str:
        """Run a shell script on the host, and return its output. Raises NetworkError if a command fails."""
        result = self.run("sh", "-ec", "\n".join(lines))
        if result.returncode != 0:
            raise NetworkError(f"{'; '.join(lines)} failed on {self.name}: {result.stderr.strip()}")
        return result.stdout

    def start(self, command: Sequence[str], log: Path) -> HostProcess:
        """Start a program on the host, and append its output to `log`."""
        self._processes.append(HostProcess(self._inside(command), log))
        return self._processes[-1]

    def _inside(self, command: Sequence[str]) -> list[str]:
        user = [] if IS_ROOT else ["--user", "--preserve-credentials"]
        return ["nsenter", f"--target={self.pid}", *user, "--net", "--mount", "--pid", *command]

    def open_socket(self, family: int, kind: int, protocol: int = 0) -> socket.socket:
        """Create a socket that belongs to the host."""
        with self._init_lock:
            self._init_socket.send(b"%d %d %d" % (family, kind, protocol))
            _, descriptors, _, _ = socket.recv_fds(self._init_socket, 64, 1)
        if not descriptors:
            raise NetworkError(f"cannot create a socket on {self.name}")
        return socket.socket(fileno=descriptors[0])

    def connect(self, ip: str, port: int, timeout: float = TIMEOUT) -> socket.socket:
        """Open a TCP connection from the host. Raises OSError."""
        connection = self.open_socket(socket.AF_INET6 if ":" in ip else socket.AF_INET, socket.SOCK_STREAM)
        try:
            connection.settimeout(timeout)
            connection.connect((ip, port))
        except OSError:
            connection.close()
            raise
        return connection

    def can_connect(self, ip: str, port: int, timeout: float = TIMEOUT) -> bool:
        with suppress(OSError), self.connect(ip, port, timeout):
            return True
        return False

    def send_datagram(self, ip: str, port: int, payload: bytes) -> None:
        with self.open_socket(socket.AF_INET6 if ":" in ip else socket.AF_INET, socket.SOCK_DGRAM) as sender:
            sender.sendto(payload, (ip, port))

    def apply(self, *rules: Rule, seconds: float | None = None) -> AppliedRules:
        """Add firewall rules, all at once. After `seconds`, they stop matching.

        The kernel measures that time, so a busy machine cannot lengthen the fault.
        """
        table = f"rules{next(self._tables)}"
        timeout = f"timeout {round(seconds * 1000)}ms" if seconds else ""
        lines = [
            f"table inet {table} {{",
            f"set active {{ type nf_proto; flags timeout; elements = {{ ipv4 {timeout}, ipv6 {timeout} }}; }}",
        ]
        for number, rule in enumerate(rules):
            kind = "nat" if rule.hook in ("prerouting", "postrouting") else "filter"
            lines += [
                f"chain rule{number} {{",
                f"type {kind} hook {rule.hook} priority 0;",
                f"meta nfproto @active {rule.match} counter {rule.action}",
                "}",
            ]
        self.shell("nft -f - <<'END'", *lines, "}", "END")
        return AppliedRules(self, table)


def _unshare(sibling: Host | None) -> list[str]:
    """The start of a command line that runs a program in new namespaces."""
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork"]
    if IS_ROOT:
        return unshare
    if sibling is None:
        return [*unshare, "--map-root-user"]
    return ["nsenter", f"--target={sibling.pid}", "--user", "--preserve-credentials", *unshare]

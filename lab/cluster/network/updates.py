"""How the loopback network's faults reach the processes that apply them.

The supervisor sends each `FaultUpdate` as a line of JSON. The process answers with the update's version number.
"""

import contextlib
import os
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import trio
from msgspec import Struct

from moot.gossip.faults.model import Faults
from moot.gossip.record import Address
from moot.lab.cluster.lines import decode_line, encode_line, read_lines
from moot.lab.cluster.network.faulty import FaultInjector


class FaultUpdate(Struct):
    """The active faults, sent by the supervisor to each agent. `version` increases with every update."""

    version: int
    faults: Faults
    addresses: dict[str, list[tuple[str, int]]]
    """The gossip addresses of each agent, as host and port."""
    serf_pids: dict[str, int] = {}
    """The pids of real serf agents. These agents cannot inject faults, so their peers do it for them."""


def apply_faults(injector: FaultInjector, update: FaultUpdate) -> None:
    """Replace the injector's faults."""
    addresses = {name: [Address.parse(*pair) for pair in pairs] for name, pairs in update.addresses.items()}
    injector.owner = lambda source, here: dialling_process(source, here, update.serf_pids)
    injector.update(update.faults, addresses, frozenset(update.serf_pids))


async def follow_faults(
    injector: FaultInjector, stream: trio.SocketStream, *, task_status: trio.TaskStatus[None]
) -> None:
    """Apply the supervisor's updates until the stream ends. The task counts as started after the first update."""
    is_first = True
    with contextlib.suppress(trio.BrokenResourceError):  # the supervisor has exited
        async for lines in read_lines(stream):
            update = decode_line(lines[-1], FaultUpdate)
            apply_faults(injector, update)
            await stream.send_all(encode_line(update.version))
            if is_first:
                task_status.started()
                is_first = False


def dialling_process(source: Address, here: Address, pids: Mapping[str, int]) -> str | None:
    """The name of the process in `pids` that connected from `source` to `here`, or None."""
    ends = [_proc_address(source), _proc_address(here)]
    for fields in map(str.split, Path("/proc/net/tcp").read_text().splitlines()):
        if fields[1:3] == ends:
            link = f"socket:[{fields[9]}]"
            return next((name for name, pid in pids.items() if link in _open_files(pid)), None)
    return None


def _proc_address(address: Address) -> str:
    """An IPv4 address as in /proc/net/tcp, such as `0100007F:1F90`."""
    return f"{int.from_bytes(address.ip, sys.byteorder):08X}:{address.port:04X}"


def _open_files(pid: int) -> Iterator[str]:
    """The link targets of a process's open files. Yields nothing if the process has exited or is not accessible."""
    with contextlib.suppress(OSError):
        for path in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(OSError):  # the file was closed meanwhile
                yield os.readlink(path)

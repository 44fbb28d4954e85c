"""Values in the form of the Go programs, which more than one of the agent's servers reports."""

import functools
import os
import platform

import msgspec
import trio
from msgspec.structs import asdict

from moot.common.system import usable_cores
from moot.gossip.serf.members import SerfMember
from moot.gossip.serf.reports import Stats
from moot.http.nomad_schema import MemberInfo

_cpu_count = functools.cache(os.cpu_count)  # cached because it reads a file and clients poll the statistics


def runtime() -> dict[str, str]:
    """Process statistics for the HTTP API and Serf's RPC. `goroutines` is the number of trio tasks."""
    machine = platform.machine()
    return {
        "arch": {"x86_64": "amd64", "aarch64": "arm64", "i686": "386"}.get(machine, machine),
        "cpu_count": str(_cpu_count() or 1),
        "goroutines": str(trio.lowlevel.current_statistics().tasks_living),
        "max_procs": str(usable_cores()),
    }


def rpc_member(member: SerfMember) -> dict[str, object]:
    """Format a member for Nomad's and Serf's RPC. Unlike in the HTTP API, the IP address is raw bytes."""
    return {**msgspec.to_builtins(MemberInfo.of(member)), "Addr": member.address.ip}


def serf_stats(stats: Stats) -> dict[str, str]:
    """The statistics that Serf reports, with all values as text."""
    values = asdict(stats)
    del values["swim_queue"]
    values["encrypted"] = "true" if stats.encrypted else "false"
    return {name: str(value) for name, value in values.items()}

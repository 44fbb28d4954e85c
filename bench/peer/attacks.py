"""The memory that a host without the gossip key can make an agent use."""

import base64
import contextlib
import os
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from bench.peer import machine
from bench.peer.pool import PROGRAMS, MeasuredPool, Plan
from bench.peer.table import Row
from moot.gossip.wire.codec import ENCRYPT
from moot.gossip.wire.limits import STREAM_MAX
from moot.gossip.wire.stream import LENGTH_SIZE
from tests.support.processes import GOSSIP_PORT

CONNECTIONS = 64
TIMEOUT = 60.0


def hostile(plan: Plan) -> Iterator[Row]:
    """Measure an agent's peak memory while a host sends it the largest frames, cut short or with a wrong key."""
    frame = bytes([ENCRYPT]) + STREAM_MAX.to_bytes(LENGTH_SIZE) + b"\x01" + os.urandom(STREAM_MAX - 1)
    key = base64.b64encode(os.urandom(32)).decode()

    def measure(program: str, data: bytes, at_once: int) -> float:
        with MeasuredPool(plan.poller, [program], "lan", f"-encrypt={key}", fork=False) as pool:
            (agent,) = pool.agents
            with ThreadPoolExecutor(at_once) as threads:
                delivered = sum(threads.map(_send, [agent.host] * CONNECTIONS, [data] * CONNECTIONS))
            if not delivered:
                raise RuntimeError(f"{program} read none of the frames")
            return machine.peak_memory_mib(agent.process.pid)

    for title, data, at_once in (
        ("cut frames", frame[:-1], 1),
        ("cut frames, 16 at once", frame[:-1], 16),
        ("wrong key", frame, 1),
    ):
        peaks = [[measure(program, data, at_once) for program in PROGRAMS] for _ in range(plan.repeats)]
        yield Row(f"{title}, peak memory, MiB", peaks)


def _send(host: str, data: bytes) -> bool:
    """Send data, hang up, and wait until the agent does too. Returns False if the agent refused to read it all."""
    with socket.create_connection((host, GOSSIP_PORT), TIMEOUT) as connection, contextlib.suppress(ConnectionError):
        connection.sendall(data)
        with contextlib.suppress(OSError):  # the next call reports a reset
            connection.shutdown(socket.SHUT_WR)
        while connection.recv(4096):
            pass
        return True
    return False


BENCHMARKS = (hostile,)

"""Measure how long clients without credentials can make an agent leave pings unanswered, and what memory it needs.

Each attack gets a new agent, in a pool whose other members are played by one process. A stall is the CPU time that
the agent uses between a ping and its ack.
"""

import json
import socket
import subprocess
import sys
import tempfile
from base64 import b64encode
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import click
import trio

from bench.bench_stalls import GOSSIP_PORT, HOST, SERF_RPC_PORT, TIMEOUT, WIRE, longest_stall
from bench.fake_peers import fake_peers, peer
from bench.hostile_clients import ATTACKS, POOL_SIZE, Attack, PacketBurst
from bench.peer.machine import isolate, peak_memory_mib
from bench.peer.table import summary
from bench.sections import Table, repeats_option, write_option
from tests.support.certificates import Authority
from tests.support.processes import until


def write_config(folder: Path, *, has_tls: bool) -> Path:
    config = {
        "server": {"encrypt": b64encode(bytes(range(32))).decode(), "retry_join": [str(peer(0).address)]},
        "telemetry": {"prometheus_metrics": True},
        "moot": {
            "token": "secret",
            "ipc_addr": f"{HOST}:{SERF_RPC_PORT}",
            "ipc_auth": "secret",
            # With an optional key, strangers reach both the decryption and the decoders behind it.
            "encrypt_verify_incoming": False,
            "encrypt_verify_outgoing": False,
        },
    }
    if has_tls:
        authority = Authority(folder)
        config["tls"] = authority.block(authority.issue("me", names=["server.global.nomad"]), http=True, rpc=True)
    path = folder / "agent.json"
    path.write_text(json.dumps(config))
    return path


def measure(attack: Attack | PacketBurst) -> tuple[float, float]:
    """Attack a new agent. Returns its longest stall in milliseconds, and its peak memory in MiB."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        command = [sys.executable, "-m", "moot", "agent", "--dev", "--log-level=info", "--node=me", "--profile=lan"]
        command += [f"--bind={HOST}", f"--config={write_config(folder, has_tls=attack.agent_has_tls)}"]
        log = folder / "log"
        agent = stack.enter_context(subprocess.Popen(command, stdout=stack.enter_context(log.open("w"))))
        stack.callback(agent.kill)
        until(lambda: log.read_text().count("member joined") >= POOL_SIZE, "the agent lists all members")
        udp = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        udp.settimeout(TIMEOUT)
        udp.connect((HOST, GOSSIP_PORT))
        stall = longest_stall(agent.pid, udp, partial(trio.run, attack.run))
        assert "internal error" not in log.read_text(), "the attack has found a bug"
        return 1000 * stall, peak_memory_mib(agent.pid)


@click.command(help=__doc__)
@click.option("--only", type=click.Choice(list(ATTACKS)), multiple=True, help="Attack only this listener.")
@repeats_option
@write_option
def main(only: tuple[str, ...], repeats: int, write: bool) -> None:
    if not isolate():
        raise click.ClickException("cannot create a network namespace, which this benchmark needs for its addresses")
    header = "| listener | input | longest stall, ms | peak memory, MiB |\n| --- | --- | ---: | ---: |"
    table = Table("listeners", header, list(ATTACKS))
    with fake_peers(POOL_SIZE, WIRE):
        for listener in only or ATTACKS:
            for attack in ATTACKS[listener]():
                stalls, peaks = zip(*(measure(attack) for _ in range(repeats)), strict=True)
                table.add(listener, attack.title, summary(stalls), summary(peaks))
    if write:
        table.save()


if __name__ == "__main__":
    main()

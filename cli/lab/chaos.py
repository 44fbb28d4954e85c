"""`moot chaos`: inject faults into a running cluster, and repair them."""

import shlex
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import click
import msgspec

from moot.cli.console import DURATION, echo, exit_on_signal, json_option, print_json, usage_errors
from moot.cli.lab.cluster import complete_agent, name_option
from moot.lab.cluster.client import Cluster, find
from moot.lab.model.operations import Operation, syntax

VERBS = {
    "kill": "Kill agents (SIGKILL).",
    "stop": "Pause agents (SIGSTOP).",
    "cont": "Resume paused agents (SIGCONT).",
    "start": "Start agents that have exited. `via` names members to join; `fresh` discards the saved state.",
    "restart": "Restart agents. They do not leave the pool first.",
    "move": "Restart agents at new addresses.",
    "clone": "Start a second agent with the same name at another address.",
    "leave": "Make agents leave the pool and exit.",
    "partition": "Split the pool into groups, such as `1,2 3-5`. Any remaining members form another group.",
    "cut": "Block traffic: 'a>b' one way, 'a<>b' both ways, or 'a' for all traffic to and from that member.",
    "loss": "Drop a fraction of packets, such as 10%. TCP retransmits lost packets, so it only gets slower.",
    "delay": "Delay all messages, for example by 50ms±20ms.",
    "duplicate": "Deliver a fraction of packets twice.",
    "reorder": "Delay some packets so that later ones overtake them; `10% 50ms` delays one in ten by 50ms.",
    "slow": "Make agents handle each message late, for example by 300ms; `off` removes the delay.",
    "clock": "Make clocks jump (`+5s`) or run at the wrong speed (`drift 1%`); `right` resets them.",
    "disk-full": "Make snapshot writes fail as on a full disk.",
    "flood": "Flood agents with garbage, decompression bombs and forged messages, all unencrypted.",
    "join": "Make agents join TARGETS, which are members or addresses.",
    "force-leave": "Mark a failed member as left.",
    "prune": "Remove a failed member from all member lists.",
    "event": "Send a user event.",
    "query": "Send a query.",
    "key": "Send a key request to all members. KEY is a key in base64, or any name to derive a key from.",
    "heal": "Remove all network faults, or only one kind, such as loss.",
    "clear": "End all faults, and resume paused agents. Killed agents stay dead.",
}
DONE = {
    "kill": "killed {}",
    "stop": "stopped {}",
    "cont": "resumed {}",
    "start": "started {}",
    "restart": "restarted {}",
    "move": "moved {}",
    "clone": "started {}",
    "leave": "{} has left",
}
"""The message to print after each subcommand that acts on processes."""


@click.group("chaos")
def chaos() -> None:
    """Inject faults into a running cluster, and repair them: `moot cluster up 5`, then `moot chaos kill 3`.

    MEMBERS is a name, a number, a range such as 1-3, a pattern, `all`, or a list such as 1,3. A ! prefix
    excludes an item. WAY selects links: 'a>b', 'a<>b' or MEMBERS (quote the arrows). Add `udp` or `tcp` to limit
    a fault to that protocol. Faults last until you run `heal` or `clear`.
    """


def _add_verb(verb: str, help_text: str) -> None:
    settings: dict[str, Any] = {"ignore_unknown_options": True}
    if verb == "clock":
        settings["help_option_names"] = ["--help"]  # no -h, which would clash with `clock 3 -1h`

    @chaos.command(verb, help=help_text, short_help=help_text, context_settings=settings)
    @click.argument(
        "arguments", nargs=-1, metavar=syntax(verb), type=click.UNPROCESSED, shell_complete=complete_agent
    )
    @name_option
    @json_option
    def run(arguments: tuple[str, ...], name: str | None, as_json: bool) -> None:
        with usage_errors():
            operation = Operation(" ".join([verb, *arguments]))
        outcome = find(name).do(operation)
        if as_json:
            print_json(msgspec.to_builtins(outcome))
            return
        if verb in DONE:
            click.echo(DONE[verb].format(", ".join(outcome.agents)))
        elif outcome.undo or verb in ("heal", "clear"):
            echo(f"faults: {'; '.join(outcome.faults)}" if outcome.faults else "no faults")
        else:
            echo(f"{outcome.did}: {outcome.result or 'done'}")
        if outcome.undo not in ("", operation):
            undo_command = shlex.join(["moot", "chaos", *outcome.undo.split(), *(["--name", name] if name else [])])
            echo(f"undo: {undo_command}")


for _verb, _help in VERBS.items():
    _add_verb(_verb, _help)


@chaos.command("random", context_settings={"show_default": True})
@click.option("--seed", type=int, default=1, help="The same seed produces the same faults.")
@click.option("--for", "lasts", default="60s", metavar="TIME", type=DURATION, help="Total duration.")
@click.option("--every", default="5s", metavar="TIME", type=DURATION, help="Duration of each fault.")
@click.option(
    "--faults",
    default="kill,stop,partition,loss,slow",
    metavar="KIND,...",
    help="Faults to choose from.",
)
@click.option("--members", default="all", help="Members that faults may affect.")
@name_option
def random_faults(seed: int, lasts: float, every: float, faults: str, members: str, name: str | None) -> None:
    """Inject random faults for a while, one after the other.

    At the end, even after Ctrl-C, all faults are cleared, and the agents that this command killed are restarted.
    """
    from moot.lab.model.history import History  # slow to import
    from moot.lab.model.scenario import RandomFaults, Scenario
    from moot.lab.runs.processes import ProcessDriver
    from moot.lab.runs.runner import POLL_INTERVAL, ScenarioRunner

    kinds = tuple(kind.strip() for kind in faults.split(","))
    with usage_errors():
        step = RandomFaults(faults=kinds, lasts=lasts, every=every, members=members)
    cluster, began = find(name), time.monotonic()
    dead = _dead(cluster)

    def report(line: str) -> None:
        echo(f"{time.monotonic() - began:6.1f}s  {line}")

    stop = threading.Event()
    driver = ProcessDriver(cluster, History(), stop=stop)
    runner = ScenarioRunner(Scenario(name="random", steps=(step,)), seed, driver, report)
    # in a thread, the current operation finishes despite a signal, so the cleanup can see and undo it
    with exit_on_signal("all faults are cleared"), ThreadPoolExecutor() as threads:
        try:
            threads.submit(runner.play).result()
        finally:
            stop.set()
            threads.shutdown()
            cluster.do("clear")
            while driver.busy:  # an agent may still be leaving
                time.sleep(POLL_INTERVAL)
            if killed := _dead(cluster) - dead:
                cluster.do(f"start {','.join(killed)}")


def _dead(cluster: Cluster) -> set[str]:
    return {agent.name for agent in cluster.status().agents if agent.state == "ended"}

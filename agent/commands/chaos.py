"""`moot chaos`: cause faults in a running cluster, and repair them."""

import shlex
import sys
import time
from collections.abc import Sequence
from typing import Any

import click

from moot.agent.cluster.client import Cluster, find
from moot.agent.commands.cluster import complete_agent, name_option
from moot.agent.commands.console import exit_on_signal, json_option, print_json
from moot.gossip import text
from moot.gossip.errors import ConfigError
from moot.gossip.faults.amounts import seconds
from moot.gossip.faults.operations import FORMS, Operation

VERBS = {
    "kill": "Kill agents, without a leave.",
    "stop": "Stop processes: they neither receive nor act.",
    "cont": "Let stopped processes continue.",
    "start": "Start agents that have ended; `fresh` removes what they know of the pool.",
    "restart": "End agents, without a leave, and start them again.",
    "move": "End agents, and start them again at new addresses.",
    "clone": "Start a second agent with the same name at another address.",
    "leave": "Let agents leave the pool, and end.",
    "partition": "Separate groups such as 1,2 3-5. Members that are in no group form another one.",
    "cut": "Let nothing pass: 'a>b' one way, 'a<>b' both ways, a on all links of a.",
    "loss": "Lose packets, such as 10%. Streams send them again, and take longer.",
    "delay": "Delay all messages, such as by 50ms±20ms.",
    "duplicate": "Let packets arrive twice.",
    "reorder": "Hold back some packets, such as 10% by 50ms, so that later ones overtake them.",
    "corrupt": "Change bytes of packets, and reset streams.",
    "bandwidth": "Limit each link, such as to 64KB/s.",
    "slow": "Let agents handle each message late, such as by 300ms; `off` ends it.",
    "clock": "Let clocks jump (+5s), or run too fast or too slow (drift 1%); `right` ends it.",
    "disk-full": "Let snapshots find no space.",
    "flood": "Attack agents as a stranger without the key: garbage, bombs and forged claims.",
    "join": "Let agents join others, or any address.",
    "force-leave": "Declare that a failed member has left.",
    "prune": "The same, and forget the member at once.",
    "event": "Send a user event.",
    "query": "Send a query.",
    "key": "List, install, use or remove a key, given as base64 or as a name of your choice.",
    "heal": "Repair all links, or one kind of fault such as loss.",
    "clear": "End all faults, and let stopped agents continue. Killed agents stay dead.",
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
"""What is printed about the agents whose processes an operation changed."""


@click.group("chaos")
def command() -> None:
    """Cause faults in a running cluster, and repair them: `moot cluster up 5`, then `moot chaos kill 3`.

    MEMBERS is a name, a number, 1-3, a pattern, all, or a list of these with commas; ! excludes members. WAY is
    'a>b', 'a<>b' or MEMBERS (quote the arrows); udp or tcp limits a fault to one of them. Faults last until they are
    ended.
    """


def _add(verb: str, help_text: str) -> None:
    settings: dict[str, Any] = {"ignore_unknown_options": True}
    if verb == "clock":
        settings["help_option_names"] = ["--help"]  # `clock 3 -1h` sets a clock back

    @command.command(verb, help=help_text, short_help=help_text, context_settings=settings)
    @click.argument("words", nargs=-1, metavar=FORMS[verb], type=click.UNPROCESSED, shell_complete=complete_agent)
    @name_option
    @json_option
    def run(words: tuple[str, ...], name: str | None, as_json: bool) -> None:
        try:
            operation = Operation(" ".join([verb, *words]))
        except ConfigError as error:
            raise click.UsageError(str(error)) from None
        cluster = find(name)
        outcome = cluster.do(operation)
        if as_json:
            print_json(
                {
                    "cluster": cluster.name,
                    "did": outcome.did,
                    "agents": outcome.agents,
                    "result": outcome.result,
                    "faults": outcome.faults,
                    "undo": outcome.undo,
                }
            )
            return
        if verb in DONE:
            click.echo(DONE[verb].format(", ".join(outcome.agents)))
        elif outcome.undo or verb in ("heal", "clear"):
            _print_faults(outcome.faults)
        else:
            click.echo(text.printable(f"{operation}: {outcome.result or 'done'}"))
        if outcome.undo not in ("", operation):
            undoing = shlex.join(["moot", "chaos", *outcome.undo.split(), *(["--name", name] if name else [])])
            click.echo(f"undo: {text.printable(undoing)}")


for _verb, _help in VERBS.items():
    _add(_verb, _help)


def _print_faults(faults: Sequence[str]) -> None:
    click.echo(f"faults: {text.printable('; '.join(faults))}" if faults else "no faults")


def _duration(_ctx: click.Context, _param: click.Parameter, value: str) -> float:
    try:
        return seconds(value)
    except ConfigError as error:
        raise click.BadParameter(str(error)) from None


@command.command("random")
@click.option("--seed", type=int, default=1, show_default=True, help="The same seed draws the same faults.")
@click.option(
    "--for", "lasts", default="60s", show_default=True, metavar="TIME", callback=_duration, help="How long."
)
@click.option(
    "--every", default="5s", show_default=True, metavar="TIME", callback=_duration, help="How long each fault lasts."
)
@click.option(
    "--faults",
    default="kill,stop,partition,loss,slow",
    show_default=True,
    metavar="KIND,...",
    help="The kinds of faults to draw from.",
)
@click.option("--members", default="all", show_default=True, help="The members that they may affect.")
@name_option
def random_faults(seed: int, lasts: float, every: float, faults: str, members: str, name: str | None) -> None:
    """Cause random faults for a while, one after the other.

    At the end, also after Ctrl-C, all faults are cleared, and agents that were killed start again.
    """
    from moot.agent.history import History  # these load the lab
    from moot.agent.lab.player import Player
    from moot.agent.lab.processes import ProcessDriver
    from moot.agent.scenario import Chance, Scenario

    kinds = tuple(word.strip() for word in faults.split(",") if word.strip())
    try:
        chance = Chance(faults=kinds, lasts=lasts, every=every, members=members)
    except ConfigError as error:
        raise click.UsageError(str(error)) from None
    cluster, began = find(name), time.monotonic()
    dead = _dead(cluster)

    def tell(words: str) -> None:
        click.echo(f"{time.monotonic() - began:6.1f}s  {text.printable(words)}")
        sys.stdout.flush()

    with exit_on_signal("all faults are cleared"):
        try:
            Player(Scenario(name="random", steps=(chance,)), seed, ProcessDriver(cluster, History()), tell).play()
        finally:
            cluster.do("clear")
            if killed := _dead(cluster) - dead:
                cluster.do(f"start {','.join(killed)}")


def _dead(cluster: Cluster) -> set[str]:
    return {agent.name for agent in cluster.status().agents if agent.state == "ended"}


@command.command("show")
@name_option
@json_option
def show(name: str | None, as_json: bool) -> None:
    """Show the active faults."""
    cluster = find(name)
    faults = cluster.status().faults
    if as_json:
        print_json({"cluster": cluster.name, "faults": faults})
    else:
        _print_faults(faults)

"""Puts the operations of a run into instructions for a reader who does not have moot."""

import shlex
from collections.abc import Mapping, Sequence
from pathlib import PurePath
from typing import Final, assert_never

from moot.common.text import count, joined
from moot.gossip.faults.model import Clock
from moot.lab.history.records import Command
from moot.lab.language import operations as op
from moot.lab.language.keys import without_key
from moot.lab.language.selectors import ALL
from moot.lab.language.spec import Group
from moot.lab.language.views import host_of
from moot.lab.programs.catalog import own_command
from moot.lab.runs.signals import is_inferred_stop
from moot.lab.world.world import World

NAMES_MAX: Final = 10


def listed(names: Sequence[str]) -> str:
    """A phrase such as `a, b and c`."""
    if tuple(names) == ALL:
        return "any member"
    if len(names) > NAMES_MAX:
        return f"{', '.join(names[:NAMES_MAX])} and {len(names) - NAMES_MAX} more"
    return joined(names)


def instruction_for(command: Command, world: World, groups: Mapping[str, Group]) -> str:
    """Like `instruction`, but it names no signal or request that the history does not have."""
    operation = without_key(command.operation)
    if is_inferred_stop(world, command):
        members = listed(op.names_in(operation))
        if isinstance(operation, op.Kill):
            return f"Stop {members} with a signal"
        return f"Make {members} leave gracefully and exit, with a signal or a request"
    # The history does not say how a direct request has named a member, and that may have been the mistake.
    is_join_of_member = isinstance(operation, op.Join) and operation.targets[0] in world.by_agent
    names_member = is_join_of_member or isinstance(operation, op.ForceLeave | op.Prune)
    return instruction(operation, world, {} if command.is_direct and command.error and names_member else groups)


def instruction(operation: op.Operation, world: World, groups: Mapping[str, Group]) -> str:
    """A sentence for a resolved operation, without its full stop. `groups` has the group of each member."""
    match operation:
        case op.Partition(sides):
            named = [f"({', '.join(side)})" for side in sides]
            has_rest = not {name for side in sides for name in side}.issuperset(world.by_agent)
            return (
                f"Split the network: drop all packets between {listed([*named, 'the others'] if has_rest else named)}"
            )
        case op.LinkOperation():
            return _link_fault(operation)
        case op.Heal():
            return _repair(operation)
        case op.Clear():
            return "End all faults: restore the network, and resume any paused process (`kill -CONT`)"
        case op.Slow(members, delay):
            if not delay:
                return f"Stop slowing down {listed(members)}"
            return f"Make {listed(members)} handle each message {delay:g} s late"
        case op.SetClock(members, clock):
            if clock == Clock():
                return f"Correct the clock of {listed(members)}"
            drift = f", with a drift of {clock.drift:+.1%}" if clock.drift else ""
            return f"Shift the clock of {listed(members)} by {clock.offset:+g} s{drift}"
        case op.Flood(members, on):
            return f"{'Start' if on else 'Stop'} flooding {listed(members)} with gossip packets"
        case op.Kill(members):
            return f"Kill {listed(members)} (`kill -KILL`)"
        case op.Pause(members):
            return f"Pause {listed(members)} (`kill -STOP`)"
        case op.Resume(members):
            return f"Resume {listed(members)} (`kill -CONT`)"
        case op.Start() | op.Restart() | op.Move() | op.Clone():
            return _start(operation)
        case op.Add():
            return _add(operation)
        case _:
            return _request(operation, world, groups)


def _add(add: op.Add) -> str:
    parts = [f"Start {count(add.count, 'new client' if add.clients else 'new member')}"]
    parts += [f"of {PurePath(add.program).name}"] if add.program else []
    parts += [f"in the region {add.region}"] if add.region else []
    parts += [f"in the datacenter {add.datacenter}"] if add.datacenter else []
    parts += [f"with the tag {name}={value}" for name, value in add.tags]
    parts += [f"with the configuration {PurePath(add.config).name}"] if add.config else []
    parts += ["without joining the others"] if add.alone else []
    return ", ".join(parts)


def _link_fault(fault: op.AnyLinkOperation) -> str:
    packets = _packets(fault.links)
    match fault:
        case op.Loss(share):
            return f"Drop {100 * share:g}% of the {packets}"
        case op.Delay(delay, jitter):
            return f"Delay the {packets} by {delay:g} s" + (f", plus or minus {jitter:g} s" if jitter else "")
        case op.Duplicate(share):
            return f"Duplicate {100 * share:g}% of the {packets}"
        case op.Reorder(share, delay):
            return f"Delay {100 * share:g}% of the {packets} by {delay:g} s, so that later ones overtake them"
        case op.Cut():
            return f"Drop all {packets}"
        case op.Reject():
            return f'Reject all {packets} with "port unreachable"'
        case op.Mtu(size):
            return f"Drop the {packets} that are larger than {size} bytes"
        case op.Drop(kind):
            return f"Remove the `{kind}` gossip messages from the {packets}, but leave TCP alone"
        case _:
            assert_never(fault)


def _packets(links: op.Links) -> str:
    """A phrase such as `UDP packets from a to b`."""
    packets = f"{(links.protocol or '').upper()} packets".lstrip()
    if links.port:
        packets += f" of the {links.port} port"
    if links.source == links.to == ALL:
        return f"{packets} between all members"
    if links.both_ways:
        return f"{packets} between {listed(links.source)} and {listed(links.to)}, in both directions"
    return f"{packets} from {listed(links.source)} to {listed(links.to)}"


def _repair(heal: op.Heal) -> str:
    if heal == op.Heal():
        return "Restore the network"
    fault = f"the {heal.dropped or ''} {heal.kind}".replace("  ", " ") if heal.kind else "all faults"
    links = heal.links or op.Links(protocol=heal.protocol, port=heal.port)
    return f"End {fault}" if links == op.Links() else f"End {fault} of the {_packets(links)}"


def _start(operation: op.Start | op.Restart | op.Move | op.Clone) -> str:
    members = listed(operation.members)
    match operation:
        case op.Start():
            parts = [f"Start {members} again"]
        case op.Restart():
            parts = [f"Restart {members} (`kill -TERM`, then start at once)"]
            parts += [f"with the executable {PurePath(operation.binary).name}"] if operation.binary else []
            parts += [f"with the configuration {PurePath(operation.config).name}"] if operation.config else []
        case op.Move():
            parts = [f"Restart {members} at a new IP address (`kill -TERM` if it is running)"]
        case op.Clone():
            return f"Start a second process with the name of {members}, at another IP address"
    parts.append("without the old data" if operation.fresh else "keeping the data")
    if operation.via:
        parts.append(f"joining {listed(operation.via)}")
    return ", ".join(parts)


def _request(request: op.Request, world: World, groups: Mapping[str, Group]) -> str:
    asked = request.by[:1] if isinstance(request, op.PoolRequest) else request.members
    name, variables = request.verb, {}
    match request:
        case op.Leave():
            what = "leave gracefully and exit"
        case op.Join(targets=targets):
            what = f"join {listed(targets)}"
            known = world.latest.get(targets[0])
            address = known.address if known else targets[0]
            variables = {"target": address, "target_host": host_of(address)}
        case op.ForceLeave(member) | op.Prune(member):
            what = f"force {listed(member)} to leave" + ", and prune it" * isinstance(request, op.Prune)
            known = world.latest.get(member[0])
            variables = {"member": (known and known.start.pool_name) or member[0]}
        case op.Tag(tags=tags, removed=removed):
            changes = [f"set the tag `{key}={value}`" for key, value in tags]
            what = joined([*changes, *(f"remove the tag `{key}`" for key in removed)])
            options = [*(f"-set={key}={value}" for key, value in tags), *(f"-delete={key}" for key in removed)]
            variables = {"options": shlex.join(options)}
        case op.SendEvent(event, payload):
            what, variables = f"send the event `{event}`", {"event": event, "payload": payload}
        case op.SendQuery(query):
            what = f"send the query `{query}`"
        case op.KeyRequest(action):
            what = "list the gossip keys" if action == "list" else f"{action} a gossip key"
        case op.Custom(name, argument):
            what, variables = f"run `{name}`", {"argument": argument}
        case _:
            assert_never(request)
    command = own_command(groups[asked[0]], name, variables) if asked and asked[0] in groups else ""
    return f"Ask {listed(asked)} to {what}" + (f": `{command}`" if command else "")

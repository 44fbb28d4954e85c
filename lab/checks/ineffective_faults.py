"""Finds the faults that could not take effect, because the program never uses their protocol or their port.

For example, `cut 3 udp` tests nothing if the members only speak TCP. The packets of the whole run and of all links
count, because a short `cut 3 tcp` may fall between two push/pulls and still be a valid test.
"""

from moot.lab.history.history import History
from moot.lab.history.records import Carried, FaultBegan, PacketKind
from moot.lab.language.operations import LinkOperation, Links
from moot.lab.language.scenario import RandomFaults, Scenario, Step
from moot.lab.language.syntax import format_operation
from moot.lab.language.walk import Part, walk


def ineffective_faults(scenario: Scenario, history: History) -> list[str]:
    """A sentence for each such fault.

    Steps with `allow_failure` or `skip_if_unsupported` are exempt, and so are all random faults. A test has no steps,
    so all its faults count. The list is empty unless the network has recorded what it carried, which only namespaces
    do.
    """
    records = history.of(Carried)
    if not records:
        return []
    carried = {kind for record in records for kind in record.kinds}
    began = dict.fromkeys(record.operation for record in history.of(FaultBegan))
    return [
        f"`{format_operation(fault)}` had no effect, because no packet between members used {_filter_of(fault.links)}"
        for fault in began
        if isinstance(fault, LinkOperation)
        and _filter_of(fault.links)
        and not _selects_any(fault.links, carried)
        and not _is_exempt(fault.links, scenario)
    ]


def _is_exempt(links: Links, scenario: Scenario) -> bool:
    """Whether a fault with this protocol and port can only have come from an exempt step."""
    steps = [step for _, step, part, _ in walk(scenario) if _can_cause(part, links)]
    is_strict = (isinstance(step, Step) and not (step.allow_failure or step.skip_if_unsupported) for step in steps)
    return bool(steps) and not any(is_strict)


def _can_cause(part: Part, links: Links) -> bool:
    if isinstance(part, LinkOperation):
        return _filter_of(part.links) == _filter_of(links)
    return isinstance(part, RandomFaults)


def _selects_any(links: Links, kinds: set[PacketKind]) -> bool:
    return any(links.protocol in (None, kind.protocol) and links.port in (None, *kind.ports) for kind in kinds)


def _filter_of(links: Links) -> str:
    """Such as `UDP` or `TCP on the port raft`. It is empty if the fault affects all packets."""
    return " on ".join(filter(None, [(links.protocol or "").upper(), links.port and f"the port {links.port}"]))

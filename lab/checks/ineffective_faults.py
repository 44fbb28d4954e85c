"""Finds the faults that could not take effect, because the program never uses their protocol or their port.

For example, `cut 3 udp` tests nothing if the members only speak TCP. The packets of the whole run and of all links
count, because a short `cut 3 tcp` may fall between two push/pulls and still be a valid test.
"""

from moot.lab.history.history import History
from moot.lab.history.records import Carried, FaultBegan, PacketKind
from moot.lab.language.operations import LinkOperation, Links
from moot.lab.language.scenario import Scenario, Step
from moot.lab.language.syntax import format_operation


def ineffective_faults(scenario: Scenario, history: History) -> list[str]:
    """A sentence for each such fault.

    Steps with `allow_failure` or `skip_if_unsupported` are exempt, and so are all random faults. The list is empty
    unless the network has recorded what it carried, which only namespaces do.
    """
    records = history.of(Carried)
    if not records:
        return []
    carried = {kind for record in records for kind in record.kinds}
    strict = [
        step
        for step in scenario.steps
        if isinstance(step, Step) and not (step.allow_failure or step.skip_if_unsupported)
    ]
    written = [operation for step in strict for operation in step.do if isinstance(operation, LinkOperation)]
    unused = {_filter_of(fault.links) for fault in written if not _selects_any(fault.links, carried)} - {""}
    began = dict.fromkeys(record.operation for record in history.of(FaultBegan))
    return [
        f"`{format_operation(fault)}` had no effect, because no packet between members used {_filter_of(fault.links)}"
        for fault in began
        if isinstance(fault, LinkOperation) and _filter_of(fault.links) in unused
    ]


def _selects_any(links: Links, kinds: set[PacketKind]) -> bool:
    return any(links.protocol in (None, kind.protocol) and links.port in (None, *kind.ports) for kind in kinds)


def _filter_of(links: Links) -> str:
    """Such as `UDP` or `TCP on the port raft`. It is empty if the fault affects all packets."""
    return " on ".join(filter(None, [(links.protocol or "").upper(), links.port and f"the port {links.port}"]))

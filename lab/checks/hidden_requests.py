"""Says why the lab could not see the requests that other programs have sent to the members."""

import enum

from moot.lab.checks.context import CheckContext
from moot.lab.history.capabilities import Observable
from moot.lab.history.records import Ended


class Hidden(enum.StrEnum):
    """Each value completes the sentence "the lab cannot see requests"."""

    BY_HTTPS = "over HTTPS"
    BY_LOOPBACK = "on the loopback network"


def why_requests_were_hidden(context: CheckContext) -> Hidden | None:
    """None if the lab could see the requests to all members."""
    hidden = {agent for end in context.history.of(Ended) for agent in end.with_hidden_requests}
    for process in context.world.processes:
        if process.agent in hidden:
            is_in_namespaces = Observable.TRAFFIC in process.start.capabilities.observables
            return Hidden.BY_HTTPS if is_in_namespaces else Hidden.BY_LOOPBACK
    return None


def has_other_program_on_loopback(context: CheckContext) -> bool:
    """Unlike `why_requests_were_hidden`, this includes programs without HTTP, such as Serf."""
    others = (each for each in context.world.capabilities.values() if not each.is_observed_in_process)
    return any(Observable.TRAFFIC not in each.observables for each in others)

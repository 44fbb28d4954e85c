"""The network and clock that a node runs on."""

from collections.abc import Callable

from moot.gossip.counters import Counters
from moot.gossip.net.timers import Timers
from moot.gossip.net.transport import Transport
from moot.gossip.swim.effects import Timer


class Machine:
    """This host's network and clock. A subclass can replace either."""

    def open_transport(self, host: str, port: int, counters: Counters) -> Transport:
        """Listen on an IP address. Port 0 selects a free port. Raises ConfigError."""
        return Transport.bind(host, port, counters)

    def create_timers(self, fire: Callable[[Timer, int], None], is_needed: Callable[[Timer, int], bool]) -> Timers:
        """Timers that follow the machine's clock. `Timers` describes the arguments."""
        return Timers(fire, is_needed)

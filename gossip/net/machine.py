"""The network, clock and disk that a node runs on."""

from collections.abc import Callable

from moot.gossip.counters import Counters
from moot.gossip.net.disk.files import Disk
from moot.gossip.net.timers import Timers
from moot.gossip.net.transport import Transport
from moot.gossip.swim.effects import Timer


class Machine:
    """This host's network, clock and disk. A subclass can replace any of them."""

    def open_transport(self, host: str, port: int, counters: Counters) -> Transport:
        """Listen on an IP address. Port 0 selects a free port. Raises ConfigError."""
        return Transport.bind(host, port, counters)

    def create_timers(self, fire: Callable[[Timer, int], None], is_needed: Callable[[Timer, int], bool]) -> Timers:
        """Timers that follow the machine's clock. `Timers` describes the arguments."""
        return Timers(fire, is_needed)

    def open_disk(self) -> Disk:
        """The disk to which the node writes its snapshot."""
        return Disk()

"""Notices when the host loses the address that the agent uses, for example after a new DHCP lease."""

from typing import Final

import trio

from moot.agent.logs import Log
from moot.gossip.address import Address
from moot.gossip.net.interfaces import is_this_host

INTERVAL: Final = 5.0
"""Seconds between checks. A check takes a few system calls, and sends nothing."""


class AddressWatch:
    """Watches those of `addresses` that belong to this host at first. A public address behind NAT never does."""

    def __init__(self, *addresses: Address) -> None:
        own = (address for address in addresses if not (address.is_wildcard or address.is_loopback))
        self._addresses = [address for address in dict.fromkeys(own) if is_this_host(address)]

    def lost(self) -> Address | None:
        """An address that the host no longer has, or None."""
        return next((address for address in self._addresses if not is_this_host(address)), None)

    async def run(self, log: Log) -> None:
        """Log each loss and each return of an address, until cancelled."""
        before = None
        while self._addresses:
            await trio.sleep(INTERVAL)
            lost = self.lost()
            if lost and not before:
                log.error(
                    "this agent's address is no longer on this host, so other members cannot reach it; restore the"
                    " address, or restart the agent with the new one",
                    address=lost.host,
                )
            elif before and not lost:
                log.info("this agent's address is back on this host", address=before.host)
            before = lost

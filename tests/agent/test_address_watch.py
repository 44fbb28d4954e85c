"""An agent logs when its host loses its address, and when the address returns."""

import pytest
import trio
import trio.testing

from moot.agent.address_watch import INTERVAL, AddressWatch
from moot.gossip.address import Address
from tests.support.rpc import RecordingLog

OWN = Address(bytes((192, 0, 2, 1)), 7946)
BEHIND_NAT = Address(bytes((198, 51, 100, 1)), 7946)


async def test_a_loss_and_a_return_are_each_logged_once(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    on_this_host = {OWN}
    monkeypatch.setattr("moot.agent.address_watch.is_this_host", lambda address: address in on_this_host)
    log = RecordingLog()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(AddressWatch(OWN, BEHIND_NAT).run, log)
        await trio.sleep(3 * INTERVAL)
        assert log.lines == []
        on_this_host.clear()
        await trio.sleep(3 * INTERVAL)
        on_this_host.add(OWN)
        await trio.sleep(3 * INTERVAL)
        nursery.cancel_scope.cancel()
    loss, back = log.lines
    assert "no longer on this host" in loss
    assert back == "this agent's address is back on this host address=192.0.2.1"

import pytest

from tests.support.swim import SwimDriver


@pytest.fixture
def idle() -> SwimDriver:
    """A member with five peers, no probes and nothing to gossip."""
    node = SwimDriver(*"bcdef", probe_interval=1e6, push_pull_interval=1e6)
    node.run(60.0)
    node.packets.clear()
    return node

import pytest

from tests.support.serf import SerfDriver


@pytest.fixture
def node() -> SerfDriver:
    return SerfDriver()

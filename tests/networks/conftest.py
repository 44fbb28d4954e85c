"""A fresh network for each test."""

import sys
from collections.abc import Iterator

import pytest

from tests.conftest import skip_or_fail
from tests.support.networks.network import Network, why_unavailable


@pytest.fixture
def network() -> Iterator[Network]:
    if reason := why_unavailable():
        skip_or_fail(reason)
    with Network() as network:
        yield network
        for host in network.hosts:
            for log in sorted(host.file("").glob("*.log")):  # pytest shows these on failure
                sys.stderr.write(f"--- {log.name} on {host.name} ---\n{log.read_text(errors='replace')[-3000:]}")

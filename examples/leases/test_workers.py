import threading
from collections.abc import Iterator
from contextlib import suppress
from itertools import dropwhile
from urllib.request import urlopen

import pytest

from moot.testing import BlockingCluster

GROUPS = [{"name": "db", "program": "valkey.toml"}, {"name": "worker", "size": 3, "program": "worker.toml"}]


@pytest.fixture
def senders(moot_cluster: BlockingCluster) -> Iterator[list[str]]:
    """A client keeps asking each worker to send mail. The list has the workers that did, in order."""
    workers = [agent for agent in moot_cluster.agents if agent.url]
    names: list[str] = []
    done = threading.Event()

    def keep_asking() -> None:
        while not done.wait(0.05):
            for worker in workers:
                with suppress(OSError), urlopen(f"{worker.url}/mail", data=b"", timeout=1):
                    names.append(worker.name)

    client = threading.Thread(target=keep_asking)
    client.start()
    yield names
    done.set()
    client.join()


@pytest.mark.moot(group=GROUPS)
def test_a_worker_stops_before_another_takes_over(moot_cluster: BlockingCluster, senders: list[str]) -> None:
    cluster = moot_cluster
    cluster.until(lambda _: bool(senders))
    old = senders[-1]
    with cluster.fault(f"cut {old}<>db-1"):
        senders.clear()
        cluster.until(lambda _: len(senders) - senders.count(old) >= 20)
        since_takeover = list(dropwhile(lambda name: name == old, senders))
        assert old not in since_takeover
    cluster.until("agreed")
    cluster.check()

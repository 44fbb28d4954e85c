"""Measure how many member lists an agent serves per CPU second, in a Nomad pool of 100 real agents."""

import http.client
import time
from urllib.parse import urlsplit

import click

from bench.peer.machine import cpu_seconds
from bench.peer.table import summary
from bench.sections import Table, write_option
from moot.lab.cluster.client import Cluster
from moot.lab.language.goals import Agreed
from moot.lab.language.spec import build_spec

CONNECTIONS = 8
ROUNDS = 1000


def responses_per_cpu_second(url: str, pid: int) -> float:
    """Send requests over several connections, with one outstanding request on each."""
    before = cpu_seconds(pid)
    connections = [http.client.HTTPConnection(urlsplit(url).netloc) for _ in range(CONNECTIONS)]
    for _ in range(ROUNDS):
        for connection in connections:
            connection.request("GET", "/v1/agent/members")
        for connection in connections:
            response = connection.getresponse()
            body = response.read()
            assert response.status == 200, body
    for connection in connections:
        connection.close()
    return ROUNDS * CONNECTIONS / (cpu_seconds(pid) - before)


@click.command(help=__doc__)
@write_option
def main(write: bool) -> None:
    table = Table("http", "|  | measured |\n| --- | ---: |")
    with Cluster.start(build_spec(size=100, pool="nomad", profile="lan"), "bench", numbered=True) as cluster:
        cluster.start_agents()
        assert cluster.wait(Agreed(), 120.0) is not None
        time.sleep(5)  # wait until the gossip about the joins has ended
        agent = cluster.status().agents[0]
        rates = [responses_per_cpu_second(agent.url, agent.pid) for _ in range(5)]
    table.add("lists of 100 members per CPU second", summary(rates))
    if write:
        table.save()


if __name__ == "__main__":
    main()

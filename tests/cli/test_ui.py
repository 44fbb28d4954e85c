"""`moot ui` prints an address that serves the page and its history, until it is interrupted."""

import json
import signal
import subprocess
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from moot.agent.cluster.client import Cluster
from moot.agent.cluster.model import ClusterConfig
from tests.cli.running import MOOT, PATIENCE
from tests.cli.running import until as eventually
from tests.support.runs import history


def served(*arguments: str, until: Callable[[dict[str, Any]], bool]) -> list[dict[str, Any]]:
    """The records of the history that the page gets, once `until` is true for one of them."""
    with subprocess.Popen([*MOOT, "ui", *arguments, "--json"], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        url, _, token = json.loads(process.stdout.readline())["url"].partition("#")
        request = urllib.request.Request(f"{url}v1/ui/history", headers={"X-Moot-Token": token})
        records: list[dict[str, Any]] = []

        def has_record() -> bool:
            with urllib.request.urlopen(request) as answer:
                records[:] = map(json.loads, answer.read().splitlines())
            return any(map(until, records))

        try:
            eventually(has_record, "the record")
        finally:
            process.send_signal(signal.SIGINT)
        assert process.wait(30) == 0
    return records


def test_a_recorded_run(tmp_path: Path) -> None:
    file = tmp_path / "run.jsonl"
    file.write_text("\n".join(history().dump()))
    heading, *_ = served(str(file), until=lambda record: record.get("t") == "ended")
    assert (heading["scenario"], heading["runs"]) == ("by hand", ["run"])


@pytest.mark.live
@pytest.mark.usefixtures("own_runtime_dir")
def test_remote_agents() -> None:
    with Cluster.start(ClusterConfig(size=3, name="far")) as cluster:
        cluster.start_agents()
        assert cluster.wait("agreed", PATIENCE, starting=True) is not None
        first, second, third = cluster.status().agents
        addresses, names = ["--address", first.url, "--address", second.url], [first.member, second.member]
        cluster.do("kill 3")
        expected = {"observer": second.member, "subject": third.member, "status": "failed"}
        heading, *_ = served(*addresses, until=lambda record: expected.items() <= record.items())
    assert heading["names"] == names

"""The live page is served by `moot ui` and `moot cluster up`."""

import json
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

import pytest

from moot.lab.language.syntax import parse_operation
from tests.support.agents import run_cluster
from tests.support.processes import MOOT, Piped, until
from tests.support.runs import history


def served(*arguments: str, wanted: Callable[[dict[str, Any]], bool]) -> list[dict[str, Any]]:
    """The records of the history that the page gets, once `wanted` is true for one of them."""
    with Piped(*MOOT, "ui", *arguments, "--json") as process:
        url, _, token = json.loads(process.stdout.readline())["url"].partition("#")
        request = Request(f"{url}v1/ui/history", headers={"X-Moot-Token": token})
        records: list[dict[str, Any]] = []

        def has_record() -> bool:
            with urlopen(request) as answer:
                records[:] = map(json.loads, answer.read().splitlines())
            return any(map(wanted, records))

        until(has_record, "the record")
        assert process.finish(signal.SIGINT)[0] == 0
    return records


@pytest.mark.slow
def test_a_recorded_run(tmp_path: Path) -> None:
    file = tmp_path / "run.jsonl"
    file.write_text("\n".join(history().dump()))
    heading, *_ = served(str(file), wanted=lambda record: record.get("t") == "ended")
    assert (heading["scenario"], heading["runs"]) == ("by hand", ["run"])


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
@pytest.mark.linux
def test_the_page_listens_on_another_address_and_still_needs_its_token() -> None:
    up = [*MOOT, "cluster", "up", "1", "--detach", "--json", "--page-bind"]
    failed = subprocess.run([*up, "192.0.2.1"], capture_output=True, text=True, check=False)
    assert failed.returncode == 1
    assert "the page cannot listen on 192.0.2.1:" in failed.stderr

    url = urlsplit(json.loads(subprocess.check_output([*up, "0.0.0.0"]))["page"])
    assert url.hostname == "127.0.0.1"
    elsewhere = f"http://127.0.0.2:{url.port}/v1/ui/history"
    with urlopen(Request(elsewhere, headers={"X-Moot-Token": url.fragment})) as answer:
        assert json.loads(answer.readline())["live"]
    with pytest.raises(HTTPError, match="403") as refusal:
        urlopen(elsewhere)
    refusal.value.close()


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
def test_remote_agents() -> None:
    with run_cluster(size=3, name="far") as cluster:
        first, second, third = cluster.status().agents
        addresses = ["--address", first.url, "--address", second.url]
        cluster.do(parse_operation("kill 3"))
        expected = {"observer": second.member, "subject": third.member, "status": "failed"}
        heading, *_ = served(*addresses, wanted=lambda record: expected.items() <= record.items())
    assert heading["names"] == [first.member, second.member]

"""The live page is served by `moot ui`, and by the clusters of an installed wheel."""

import json
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urljoin, urlsplit
from urllib.request import Request, urlopen

import pytest

from moot import __version__
from moot.lab.model.operations.syntax import parse_operation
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


def test_a_recorded_run(tmp_path: Path) -> None:
    file = tmp_path / "run.jsonl"
    file.write_text("\n".join(history().dump()))
    heading, *_ = served(str(file), wanted=lambda record: record.get("t") == "ended")
    assert (heading["scenario"], heading["runs"]) == ("by hand", ["run"])


@pytest.mark.live
@pytest.mark.usefixtures("own_runtime_dir")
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


@pytest.mark.live
@pytest.mark.usefixtures("own_runtime_dir")
def test_remote_agents() -> None:
    with run_cluster(size=3, name="far") as cluster:
        first, second, third = cluster.status().agents
        addresses = ["--address", first.url, "--address", second.url]
        cluster.do(parse_operation("kill 3"))
        expected = {"observer": second.member, "subject": third.member, "status": "failed"}
        heading, *_ = served(*addresses, wanted=lambda record: expected.items() <= record.items())
    assert heading["names"] == [first.member, second.member]


# ---- an installed wheel


ROOT = Path(__file__).parents[3]
PACKAGES = ("src", "agent", "cli", "gossip", "http", "lab")  # src has links to the others
LINKED = re.compile(r'(?:src|href)="([^":]+)"')
IMPORTED = re.compile(r'from "moot/([^"]+)"')
"""The modules that a module loads. The import map puts `moot/` at the folder of app.js."""


@pytest.mark.live
def test_an_installed_wheel_runs_clusters_and_serves_the_live_page(own_runtime_dir: Path, tmp_path: Path) -> None:
    source, home = tmp_path / "source", tmp_path / "venv"
    for name in PACKAGES:  # a build writes into its source
        shutil.copytree(ROOT / name, source / name, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, source)
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, "wheel", "--no-deps", "--no-build-isolation", "-w", tmp_path, source], check=True)
    venv.create(home, with_pip=False)
    subprocess.run([*pip, "--python", home, "install", "--no-deps", *tmp_path.glob("*.whl")], check=True)
    (packages,) = home.glob("lib/python*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))

    def run(*command: str) -> str:
        return subprocess.check_output(["env", f"PATH={home}/bin", *command], cwd=tmp_path, text=True)

    assert Path(run(f"{home}/bin/python", "-c", "import moot; print(moot.__file__)")).is_relative_to(home)
    assert run("moot", "--version") == f"moot {__version__}\n"
    assert "partition-heals" in run("moot", "lab", "list")
    assert "sees 2 alive" in run("moot", "cluster", "run", "2", "--", "moot", "members")

    url = json.loads(run("moot", "cluster", "up", "2", "--detach", "--json"))["page"]
    loaded: dict[str, str] = {}
    waiting = [url.partition("#")[0]]
    while waiting:
        link = waiting.pop()
        with urlopen(link, timeout=10) as response:
            loaded[link] = response.read().decode()
        app = next((other for other in loaded if other.endswith("/app.js")), "")
        links = {urljoin(link, name) for name in LINKED.findall(loaded[link])}
        links |= {urljoin(app, name) for name in IMPORTED.findall(loaded[link])}
        waiting += links - {*loaded, *waiting}
    assets = {path.name for path in (ROOT / "lab/page/assets").rglob("*") if path.suffix in (".js", ".css")}
    assert {name.rpartition("/")[2] for name in loaded} == {"", *assets}

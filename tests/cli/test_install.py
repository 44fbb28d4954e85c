"""An installed wheel has all that `moot` needs: the command, local clusters and the live page."""

import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path
from urllib.parse import urljoin
from urllib.request import urlopen

import pytest

from moot import __version__

ROOT = Path(__file__).parents[2]
PACKAGES = ("src", "agent", "gossip", "http")  # src has links to the others
LINKED = re.compile(r'(?:src=|href=|from |import )"([^":]+)"')
"""Files that a page or a module loads."""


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
        variables = os.environ | {"PATH": f"{home}/bin:{os.environ['PATH']}"}
        return subprocess.run(command, env=variables, cwd=tmp_path, stdout=-1, text=True, check=True).stdout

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
        waiting += {urljoin(link, name) for name in LINKED.findall(loaded[link])} - {*loaded, *waiting}
    assets = {path.name for path in (ROOT / "agent/page/assets").iterdir() if path.suffix in (".js", ".css")}
    assert {name.rpartition("/")[2] for name in loaded} == {"", *assets}

"""Installs from a copy of the source without symbolic links, which is what a ZIP archive can give."""

import json
import re
import shutil
import subprocess
import sys
import sysconfig
import tomllib
import venv
import zipfile
from pathlib import Path
from urllib.parse import urljoin
from urllib.request import urlopen

import pytest

from moot import __version__
from tests.conftest import require_tool

pytestmark = pytest.mark.slow
ROOT = Path(__file__).parents[1]
FOLDERS = ("agent", "cli", "gossip", "http", "lab")
PIP = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
LINKED = re.compile(r'(?:src|href)="([^":]+)"')
IMPORTED = re.compile(r'from "moot/([^"]+)"')
"""The modules that a module loads. The import map puts `moot/` at the folder of app.js."""


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """A copy of the source in which each link is a text file that holds its target."""
    copy = tmp_path / "source"
    for name in ("src", *FOLDERS):
        shutil.copytree(ROOT / name, copy / name, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "hatch_build.py", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, copy)
    for name in FOLDERS:
        link = copy / "src" / "moot" / name
        link.unlink()
        link.write_text(f"../../{name}")
    return copy


def build(source: Path, target: str) -> Path:
    """Build a `wheel` or an `sdist`, and return its file."""
    output = source / "dist" / target
    command = [sys.executable, "-m", "hatchling", "build", "--target", target, "--directory", str(output)]
    subprocess.run(command, cwd=source, check=True)
    (file,) = output.iterdir()
    return file


def install(home: Path, *arguments: str | Path) -> None:
    """Install into a new environment, which borrows the libraries of this one."""
    venv.create(home, with_pip=False)
    (packages,) = home.glob("lib/python*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    options = ["--no-deps", "--no-index", "--no-build-isolation", "--no-compile", "--ignore-installed"]
    subprocess.run([*PIP, "--python", home, "install", *options, *arguments], check=True)


def test_a_wheel_from_the_sdist_has_every_file(source: Path, tmp_path: Path) -> None:
    paths = [path.relative_to(source) for name in FOLDERS for path in (source / name).rglob("*") if path.is_file()]
    package = source / "src" / "moot"
    own = [path.relative_to(package) for path in package.rglob("*") if path.is_file() and path.name not in FOLDERS]
    subprocess.run(["tar", "-xf", build(source, "sdist")], cwd=tmp_path, check=True)
    with zipfile.ZipFile(build(tmp_path / f"moot-{__version__}", "wheel")) as wheel:
        packed = {name for name in wheel.namelist() if name.startswith("moot/")}
    assert packed == {f"moot/{path}" for path in (*paths, *own)}


def test_an_editable_install_restores_the_links(source: Path, tmp_path: Path) -> None:
    install(tmp_path / "venv", "--editable", source)
    code = "import moot.http.messages; print(moot.http.messages.__file__)"
    found = subprocess.check_output([tmp_path / "venv" / "bin" / "python", "-c", code], text=True)
    assert Path(found.strip()).samefile(source / "http" / "messages.py")


@pytest.mark.parametrize(("newer_by", "uses_lock"), [(0, True), (1, False)])
def test_the_lock_applies_up_to_the_newest_tested_python(tmp_path: Path, newer_by: int, uses_lock: bool) -> None:
    """The locked libraries have no wheels for later versions."""
    classifiers = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["classifiers"]
    newest = max(int(minor) for minor in re.findall(r"Python :: 3\.(\d+)", " ".join(classifiers)))
    python = tmp_path / "python"
    python.write_text(f'{sys.executable} -c "import sys; sys.version_info = (3, {newest + newer_by}, 0); $2"')
    python.chmod(0o755)
    make = require_tool("make", "Debian's package make")
    dry_run = [make, "--dry-run", "env", f"PYTHON={python}", f"VENV={tmp_path}/venv"]
    assert ("requirements.lock" in subprocess.check_output(dry_run, cwd=ROOT, text=True)) == uses_lock


@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
def test_an_installed_wheel_runs_clusters_and_serves_the_live_page(source: Path, tmp_path: Path) -> None:
    home = tmp_path / "venv"
    install(home, source)

    def run(*command: str) -> str:
        return subprocess.check_output(["env", f"PATH={home}/bin", *command], cwd=tmp_path, text=True)

    assert Path(run(f"{home}/bin/python", "-c", "import moot; print(moot.__file__)")).is_relative_to(home)
    assert run("moot", "--version") == f"moot {__version__}\n"
    assert "partition-heals" in run("moot", "lab", "list")
    assert run("moot", "cluster", "run", "2", "--", "moot", "members").count("alive") == 2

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

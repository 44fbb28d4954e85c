"""The names that `moot` exports, their reference, and the programs in the README and in docs/guides/program.md."""

import ast
import re
import subprocess
import sys
from pathlib import Path

import pytest

import moot
from tests.conftest import python_examples, require_tool
from tests.gossip.library.reference import reference
from tests.support.processes import Piped, until

ROOT = Path(__file__).parents[3]
PUBLIC_NAMES = """
    member Membership AsyncHandle BlockingHandle AsyncStream BlockingStream
    Member Status MemberEvent Change UserEvent EventsLost Query
    MootError ConfigError JoinFailed JoinRefused NameTaken CommandError MessageTooLarge TooManyEvents NotRunning
"""
PROGRAMS = [*python_examples("README.md"), *python_examples("docs/guides/program.md")]


def test_the_public_names() -> None:
    assert moot.__all__ == PUBLIC_NAMES.split()
    assert [getattr(moot, name).__name__ for name in moot.__all__] == moot.__all__
    assert set(moot.__all__) <= set(dir(moot))
    assert not hasattr(moot, "Node")


def test_importing_moot_loads_nothing_else() -> None:
    code = "import sys, moot; print([name for name in sys.modules if name.startswith(('moot.', 'trio', 'asyncio'))])"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "[]\n"


def test_pages_and_examples_import_only_public_modules() -> None:
    pages = ["README.md", *(str(page.relative_to(ROOT)) for page in (ROOT / "docs").rglob("*.md"))]
    programs = [program for page in pages for program in python_examples(page)]
    programs += [file.read_text() for file in (ROOT / "examples").rglob("*.py")]
    nodes = [node for program in programs for node in ast.walk(ast.parse(program))]
    modules = {alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names}
    modules |= {str(node.module) for node in nodes if isinstance(node, ast.ImportFrom)}
    assert {module for module in modules if module.startswith("moot.")} <= {"moot.lab", "moot.testing"}


def test_the_reference_is_generated_from_the_docstrings(request: pytest.FixtureRequest) -> None:
    page = ROOT / "docs" / "reference" / "python-api.md"
    if request.config.getoption("--rewrite"):
        page.write_text(reference())
    assert page.read_text() == reference(), "run `make docs`"


def on_own_host(script: str, folder: Path) -> Piped:
    """Run a shell script in a private network, where the default ports are free. Its processes end with it."""
    for program in PROGRAMS:
        if named := re.match(r"# (\S+\.py)\n", program):
            (folder / named[1]).write_text(program)
    ip = require_tool("ip", "Debian's package iproute2")
    unshare = ("unshare", "--map-root-user", "--net", "--pid", "--kill-child")
    return Piped(*unshare, "sh", "-c", f"{ip} link set lo up; cd {folder}; export PYTHONUNBUFFERED=1; {script}")


@pytest.mark.live
@pytest.mark.usefixtures("user_namespaces")
def test_two_copies_of_the_example_in_the_readme_find_each_other(tmp_path: Path) -> None:
    logs = {"joined b\n": tmp_path / "a.log", "joined a\n": tmp_path / "b.log"}
    with on_own_host("python hello.py a > a.log & python hello.py b > b.log", tmp_path):
        until(lambda: all(log.exists() and line in log.read_text() for line, log in logs.items()), "they have met")


@pytest.mark.live
@pytest.mark.slow
@pytest.mark.usefixtures("user_namespaces")
def test_the_programs_of_the_guide_work_together(tmp_path: Path) -> None:
    script = """
        python worker.py a > a.log &
        until grep -q 'joined a' a.log; do sleep 0.1; done
        until python deploy.py | grep 'a has the load'; do :; done
        for hook in when_ready post_worker_init; do
            python -c "import runpy; runpy.run_path('gunicorn.conf.py')['$hook'](None)"
        done
        until [ "$(grep -c "left $(uname -n)-" a.log)" = 2 ]; do sleep 0.1; done
        cat a.log
    """
    with on_own_host(script, tmp_path) as shell:
        output, _ = shell.communicate(timeout=120)
    assert "event deploy b'v7'\n" in output
    assert "joined a {'role': 'worker'}\n" in output


@pytest.mark.slow
def test_mypy_accepts_the_programs_and_rejects_mistakes(tmp_path: Path) -> None:
    for number, program in enumerate(PROGRAMS):
        (tmp_path / ("peers.py" if program.startswith("# peers.py") else f"program_{number}.py")).write_text(program)
    (tmp_path / "mistakes.py").write_text(
        "import moot\n"
        "async def mistakes(me: moot.AsyncHandle) -> None:\n"
        "    me.send_event('never awaited')\n"
        "    for event in me.watch(): pass\n"
        "    await me.blocking.leave()\n"
        "    moot.Memebr\n"
    )
    command = [sys.executable, "-m", "mypy", "--strict", "."]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    assert set(re.findall(r"^(\S+): error", output, re.MULTILINE)) == {f"mistakes.py:{n}" for n in range(3, 7)}, (
        output
    )

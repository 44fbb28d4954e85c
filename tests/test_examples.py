"""The shell examples of the documentation work when a reader types them in order.

The pages about HTTP, Serf, SWIM, testing and the Python library have tests of their own.
"""

import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from moot.lab.runs import scenario_file
from tests.conftest import require_tool
from tests.support.processes import TIMEOUT, Net

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder")]
DOCS = Path(__file__).parents[1] / "docs"
EXAMPLE_SERVICE = DOCS.parent / "examples" / "leader"
EXAMPLE = re.compile(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ |```).*\n)*)", re.MULTILINE)
FILE = re.compile(r"^```\w+\n# ([\w-]+\.\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
VARIABLE = re.compile(r"\b[0-9a-f]{8,}\b|\d[\d.]*|…")
INCIDENTAL = re.compile(r"[\d.]+ s$|  \d+$|#[0-9a-f]+$", re.MULTILINE)
PAGE_TIMEOUT = 240
OMITTED = ("moot lab explore", "moot cluster up 3 --program nomad")
"""A search of a real program takes minutes, and Nomad has its own tests."""
TOUR, OTHER_PROGRAMS = (DOCS.parent / "README.md").read_text().split("## Other programs")
END_OF_COMMAND = "exit code of the command:"
IN_OWN_TERMINAL = "({}\n) > agent.log & until grep -s started agent.log || ! kill -0 $!; do sleep 0.1; done"
"""Leaves an agent running, and waits as a reader would, until it has started or exited."""


def pattern_for(line: str) -> str:
    """Matches a line of documented output, whatever its numbers are."""
    return ".+".join(map(re.escape, VARIABLE.split(" ".join(line.split()))))


def exit_code_for(documented: str) -> int:
    return 1 if re.search(r"^moot: |^FAILED |and 1 problem", documented, re.MULTILINE) else 0


def run(script: str, documented: str) -> str:
    """Run a command, and repeat it until the pool has settled and it prints the first line that the page shows."""
    pattern = pattern_for(documented.partition("\n")[0])
    deadline = time.monotonic() + TIMEOUT
    while True:
        code, output = subprocess.getstatusoutput(script)
        if code == exit_code_for(documented) and re.search(pattern, re.sub("[ \t]+", " ", output)):
            return output
        assert time.monotonic() < deadline, f"{script}\nexit code {code}\n{output}"
        time.sleep(0.3)


def paste(text: str, folder: Path) -> Iterator[tuple[str, str, str]]:
    """Run each command of a page once, and yield it with its documented and its real output.

    One shell runs them in a private network. Its processes end with it.
    """
    examples = EXAMPLE.findall(text)
    script = [f"{require_tool('ip', 'iproute2')} link set lo up", "exec 2>&1"]
    for command, _ in examples:
        blocks = command.startswith("moot agent") and not command.endswith("&")
        script += [IN_OWN_TERMINAL.format(command) if blocks else command, f"echo {END_OF_COMMAND} $?"]
    unshare = ["unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]
    shell = [*unshare, "bash", "-c", "\n".join(script)]
    printed = subprocess.check_output(shell, cwd=folder, text=True, timeout=PAGE_TIMEOUT)
    results = re.findall(rf"(.*?){END_OF_COMMAND} (\d+)\n", printed, re.DOTALL)
    for (command, documented), (output, code) in zip(examples, results, strict=True):
        assert int(code) == exit_code_for(documented), f"{command}\n{output}"
        yield command, documented, output


@pytest.mark.usefixtures("user_namespaces")
@pytest.mark.parametrize(("text", "tool"), [(TOUR, "curl"), (OTHER_PROGRAMS, "nomad")], ids=["tour", "nomad"])
def test_the_readme_works_when_it_is_pasted(text: str, tool: str, tmp_path: Path) -> None:
    require_tool(tool, tool)
    for command, documented, output in paste(text, tmp_path):
        for line in documented.splitlines():
            assert re.search(pattern_for(line), re.sub("[ \t]+", " ", output)), f"{command}\n{output}"


@pytest.mark.usefixtures("user_namespaces")
def test_the_tutorial_prints_what_it_shows(tmp_path: Path) -> None:
    """An ellipsis stands for any text. Only durations, process ids and tokens may differ."""
    require_tool("curl", "Debian's package curl")
    require_tool("jq", "Debian's package jq")
    for command, documented, output in paste((DOCS / "guides" / "tutorial.md").read_text(), tmp_path):
        shown, printed = (INCIDENTAL.sub("", text).strip() for text in (documented, output))
        assert re.fullmatch(re.escape(shown).replace("…", ".*"), printed, re.DOTALL), f"{command}\n{output}"


@pytest.mark.usefixtures("user_namespaces")
def test_the_pytest_example_in_the_readme_passes(tmp_path: Path) -> None:
    shutil.copytree(EXAMPLE_SERVICE, tmp_path, dirs_exist_ok=True)
    (tmp_path / "test_failover.py").write_text(dict(FILE.findall(OTHER_PROGRAMS))["test_failover.py"])
    subprocess.run([sys.executable, "-m", "pytest", "-q", "test_failover.py"], cwd=tmp_path, check=True)


@pytest.mark.parametrize(
    "name",
    [
        "reference/configuration",
        "guides/events",
        "guides/lab",
        "guides/members",
        "guides/monitoring",
        "reference/page",
        "guides/security",
    ],
)
def test_the_examples_of_a_page_work(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    follow_page(name, tmp_path, monkeypatch)


@pytest.mark.usefixtures("user_namespaces")
def test_the_example_service_has_a_split_brain_and_the_corrected_one_has_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.copytree(EXAMPLE_SERVICE, tmp_path, dirs_exist_ok=True)
    for file, content in FILE.findall((DOCS / "guides" / "your-service.md").read_text()):
        assert file == "test_leader.py" or (EXAMPLE_SERVICE / file).read_text() == content
    follow_page("guides/your-service", tmp_path, monkeypatch)
    subprocess.run([sys.executable, "-m", "pytest", "-q", "test_leader.py"], check=True)


@pytest.mark.usefixtures("user_namespaces")
def test_the_workers_with_a_lease_pass_their_test_unless_they_have_the_bug(tmp_path: Path) -> None:
    require_tool("valkey-server", "conda-forge's package valkey-server")
    shutil.copytree(DOCS.parent / "examples" / "leases", tmp_path, dirs_exist_ok=True)
    assert scenario_file.load((tmp_path / "faults.toml").read_text(), str(tmp_path / "faults.toml")).steps

    command = [sys.executable, "-m", "pytest", "-q"]
    subprocess.run(command, cwd=tmp_path, check=True)
    recipe = tmp_path / "worker.toml"
    recipe.write_text(recipe.read_text().replace("worker.py", "worker.py --keep-lease"))
    broken = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert re.search(r"AssertionError: assert 'worker-\d' not in", broken.stdout), broken.stdout


@pytest.mark.usefixtures("user_namespaces")
def test_the_example_for_tags_and_versions_passes(tmp_path: Path) -> None:
    require_tool("serf", "Debian's package serf")
    shutil.copytree(DOCS.parent / "examples" / "members", tmp_path / "my members")
    subprocess.run([sys.executable, "-m", "pytest", "-q", "my members"], cwd=tmp_path, check=True)


@pytest.mark.usefixtures("user_namespaces")
@pytest.mark.parametrize("scenario", ["force-leave", "two-pools-merge"])
def test_moot_passes_through_nomads_endpoints_alone(scenario: str) -> None:
    require_tool("curl", "Debian's package curl")
    recipe = DOCS.parent / "examples" / "members" / "over-http.toml"
    subprocess.run([sys.executable, "-m", "moot", "lab", "run", scenario, "--quick", "--program", recipe], check=True)


@pytest.mark.usefixtures("user_namespaces")
@pytest.mark.parametrize("name", ["reference/checkers", "reference/recipes"])
def test_the_examples_of_a_reference_work(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.copy(EXAMPLE_SERVICE / "service.py", tmp_path)
    follow_page(name, tmp_path, monkeypatch)


def follow_page(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_tool("curl", "Debian's package curl")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("BROWSER", "true")
    net = Net()
    text = (DOCS / f"{name}.md").read_text()
    for address in ("127.0.0.41", "127.0.0.42"):
        text = text.replace(address, net.host())
    for file, content in FILE.findall(text):
        Path(file).write_text(content)
    assert EXAMPLE.search(text)
    exports, subnet = "", "127.77.0."
    with ExitStack() as stack:
        for command, documented in EXAMPLE.findall(text):
            if command.startswith(OMITTED):
                continue
            if command.startswith(("export ", "eval ")):
                exports += f"{command}\n"
            elif command.endswith(("&", "until Ctrl-C")):
                process = stack.enter_context(subprocess.Popen(f"{exports}exec {command.rstrip('&')}", shell=True))
                stack.callback(process.kill)
                with pytest.raises(subprocess.TimeoutExpired):
                    process.wait(2)
            else:
                output = run(exports + command.replace("127.77.0.", subnet), documented)
                if command.startswith("moot cluster up"):
                    subnet = re.findall(r"127\.77\.\d+\.", output)[0]


@pytest.mark.usefixtures("user_namespaces")
def test_the_careful_reaper_passes_and_the_naive_one_is_caught(tmp_path):
    shutil.copytree(DOCS.parent / "examples" / "reaper", tmp_path, dirs_exist_ok=True)
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=tmp_path, check=True)

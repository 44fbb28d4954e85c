"""The shell examples of the documentation work when a reader types them in order.

The pages about HTTP, Serf, SWIM, testing and the Python library have tests of their own.
"""

import re
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.conftest import require_tool
from tests.support.processes import TIMEOUT, Net

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder")]
DOCS = Path(__file__).parents[1] / "docs"
EXAMPLE_SERVICE = DOCS.parent / "examples" / "leader"
EXAMPLE = re.compile(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ |```).*\n)*)", re.MULTILINE)
FILE = re.compile(r"^```\w+\n# ([\w-]+\.\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
VARIABLE = re.compile(r"\b[0-9a-f]{8}\b|\d[\d.]*|…")
OMITTED = (". .venv/bin/activate", "moot lab explore", "moot cluster up 3 --program nomad")
"""The environment is already active, a search of a real program takes minutes, and Nomad has its own tests."""
TOOL_TEST = "import nomad\ndef test_pool(): assert len(nomad.Nomad().agent.get_members()['Members']) == 3"
"""A test for the README's `moot cluster run 3 -- pytest` to find."""


def run(script: str, documented: str) -> str:
    """Run a command, and repeat it until the pool has settled and it prints the first line that the page shows."""
    pattern = ".+".join(map(re.escape, VARIABLE.split(" ".join(documented.partition("\n")[0].split()))))
    expected_code = 1 if re.search(r"^moot: |\), \w+: failed$|and 1 problem", documented, re.MULTILINE) else 0
    deadline = time.monotonic() + TIMEOUT
    while True:
        code, output = subprocess.getstatusoutput(script)
        if code == expected_code and re.search(pattern, re.sub("[ \t]+", " ", output)):
            return output
        assert time.monotonic() < deadline, f"{script}\nexit code {code}\n{output}"
        time.sleep(0.3)


@pytest.mark.parametrize(
    "name",
    [
        "../README",
        "guides/agent",
        "guides/cluster",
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
    for address in ("127.0.0.41", "127.0.0.42", "127.0.0.43"):
        text = text.replace(address, net.host())
    for file, content in FILE.findall(text):
        Path(file).write_text(content)
    Path("test_tool.py").write_text(TOOL_TEST)
    assert EXAMPLE.search(text)
    exports, subnet = "", "127.77.0."
    jobs: list[subprocess.Popen[bytes]] = []
    with ExitStack() as stack:
        for command, documented in EXAMPLE.findall(text):
            if command.startswith(OMITTED):
                continue
            if command.startswith("kill "):  # the shell's job numbers
                subprocess.run(
                    re.sub(r"%(\d)", lambda job: str(jobs[int(job[1]) - 1].pid), command), shell=True, check=True
                )
            elif command.startswith(("export ", "eval ")):
                exports += f"{command}\n"
            elif command.endswith(("&", "until Ctrl-C")):
                process = stack.enter_context(subprocess.Popen(f"{exports}exec {command.rstrip('&')}", shell=True))
                stack.callback(process.kill)
                jobs.append(process)
                with pytest.raises(subprocess.TimeoutExpired):
                    process.wait(2)
            else:
                output = run(exports + command.replace("127.77.0.", subnet), documented)
                if command.startswith("moot cluster up"):
                    subnet = re.findall(r"127\.77\.\d+\.", output)[0]

"""The shell examples of the documentation work when a reader types them in order.

The pages about HTTP, Serf, SWIM, testing and the Python library have tests of their own.
"""

import os
import re
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.conftest import require_tool
from tests.support.processes import TIMEOUT, Net

pytestmark = pytest.mark.live
DOCS = Path(__file__).parents[1] / "docs"
EXAMPLE = re.compile(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ |```).*\n)*)", re.MULTILINE)
FILE = re.compile(r"^```\w+\n# (\w+\.\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
VARIABLE = re.compile(r"\b[0-9a-f]{8}\b|\d[\d.]*|…")


def run(script: str, shown: str) -> str:
    """Run a command, and repeat it until the pool has settled and it prints the first line that the page shows."""
    pattern = ".+".join(map(re.escape, VARIABLE.split(" ".join(shown.partition("\n")[0].split()))))
    expected_code = 1 if re.search("^moot: |violated", shown, re.MULTILINE) else 0
    deadline = time.monotonic() + TIMEOUT
    while True:
        code, output = subprocess.getstatusoutput(script)
        if code == expected_code and re.search(pattern, re.sub("[ \t]+", " ", output)):
            return output
        assert time.monotonic() < deadline, f"{script}\nexit code {code}\n{output}"
        time.sleep(0.3)


@pytest.mark.parametrize(
    "name", ["cluster", "configuration", "events", "lab", "members", "monitoring", "page", "security"]
)
def test_the_examples_of_a_page_work(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_tool("curl", "Debian's package curl")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv("BROWSER", "true")
    net = Net()
    text = (DOCS / f"{name}.md").read_text().replace("127.0.0.41", net.host()).replace("127.0.0.42", net.host())
    for file, content in FILE.findall(text):
        Path(file).write_text(content)
    assert EXAMPLE.search(text)
    exports, subnet = "", "127.77.0."
    with ExitStack() as stack:
        stack.callback(subprocess.getoutput, "moot cluster down --all")
        for command, shown in EXAMPLE.findall(text):
            if command.startswith(("export ", "eval ")):
                exports += f"{command}\n"
            elif command.endswith(("&", "until Ctrl-C")):
                process = stack.enter_context(subprocess.Popen(f"{exports}exec {command.rstrip('&')}", shell=True))
                stack.callback(process.kill)
                with pytest.raises(subprocess.TimeoutExpired):
                    process.wait(2)
            else:
                output = run(exports + command.replace("127.77.0.", subnet), shown)
                if command.startswith("moot cluster up"):
                    subnet = re.findall(r"127\.77\.\d+\.", output)[0]

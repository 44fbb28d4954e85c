"""A member restarts with another binary or configuration, and its files can be repaired while it is down."""

import json
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from moot.lab.language.errors import ClusterError, Refused
from moot.lab.report.summary import setup_of
from moot.testing import BlockingCluster
from tests.cli.commands import moot
from tests.support.stopping import low_networks_taken

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder", "user_namespaces")]
RECIPE = """
command = "daemon $config"
version_argument = "--version"

[operations]
show = { run = "cp ran $here/ran", offline = true }
fail = { run = "false" }
reload = { signal = "SIGHUP" }
"""
DAEMON = """#!/bin/sh
[ "$1" = --version ] && exec echo {version}
[ -s pid ] && kill -0 "$(cat pid)" && exit 1
echo $$ > pid
echo {name} $(cat "$@" < /dev/null) >> ran
exec sleep 600
"""


@pytest.fixture(autouse=True)
def _daemons(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, version in {"old": "1.0.0", "new": "2.0.0", "patched": "2.0.0"}.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "daemon").write_text(DAEMON.format(name=name, version=version))
        (tmp_path / name / "daemon").chmod(0o755)
    (tmp_path / "daemon.toml").write_text(RECIPE)
    (tmp_path / "my file").write_text("changed")
    monkeypatch.chdir(tmp_path)


def test_a_member_keeps_its_files_and_its_new_binary() -> None:
    with BlockingCluster(2, program="daemon.toml", binary="old/daemon") as cluster:
        for mistake in ("binary typo", "binary daemon.toml", "config typo"):
            with pytest.raises(Refused):
                cluster.do(f"restart 1 {mistake}")
        with pytest.raises(ClusterError, match="kill moot-1 first"):
            cluster.do("call show by 1")
        for operation in ("restart 1 binary new/daemon", "restart 1 config my%20file", "kill 1", "call show by 1"):
            cluster.do(operation)
        assert Path("ran").read_text().splitlines() == ["old", "new", "new changed"]
        assert setup_of(cluster.history())[-2:] == [
            ("daemon 1.0.0, then 2.0.0", "moot-1"),
            ("daemon 1.0.0", "moot-2"),
        ]
        with pytest.raises(ClusterError, match="exited with code 1"):
            cluster.do("call fail by 1")
        cluster.do("kill 2")
        for operation in ("call reload by 1", "call show"):
            with pytest.raises(Refused, match="none of the selected members is running"):
                cluster.do(operation)


def test_stop_and_start_keep_what_each_member_ran(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch, low_networks_taken(120):  # no other test takes its addresses during the stop
        patch.setenv("PATH", str(tmp_path / "old"), prepend=":")
        assert moot("cluster", "up", "3", "--program=daemon.toml", "--detach").returncode == 0
    try:
        moot("chaos", "restart", "2", "binary", "new/daemon", "config", "my file")
        moot("chaos", "restart", "3", "binary", "patched/daemon")
        moot("cluster", "stop")
        monkeypatch.setenv("PATH", str(tmp_path / "new"), prepend=":")
        done = moot("cluster", "start", "--json")
        assert done.returncode == 0, done.stderr
        started = json.loads(done.stdout)
        assert [agent["version"] for agent in started["agents"]] == ["1.0.0", "2.0.0", "2.0.0"]
        assert moot("cluster", "status").stdout.count("2.0.0 (build ") == 2

        url, _, token = started["page"].partition("#")
        headers = {"X-Moot-Token": token, "Content-Type": "application/json"}
        for change, is_allowed in {
            "binary /bin/sh": False,
            "config /etc/passwd": False,
            f"binary {tmp_path}/patched/daemon": True,
        }.items():
            body = json.dumps({"operation": f"restart 1 {change}"}).encode()
            with urlopen(Request(f"{url}v1/ui/do", body, headers)) as response:
                assert ("already uses" not in json.load(response).get("error", "")) == is_allowed
    finally:
        moot("cluster", "down")

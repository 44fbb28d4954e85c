"""What users have stored keeps opening, whole. `fixtures/stored` has files that releases wrote; never edit them."""

import json
import shutil
import tomllib
from base64 import b64encode
from pathlib import Path

import pytest

from moot.agent.config.identity import node_id
from moot.gossip.net.disk.files import load_keys
from moot.gossip.serf.snapshot import replay
from moot.lab.cluster.client import find
from moot.lab.cluster.folder_lifecycle import create_state_folder
from moot.lab.cluster.lines import encode_line
from moot.lab.cluster.saved import SavedRun, load_cluster
from moot.lab.history.records import Command
from moot.lab.page.bundle import verdicts_in
from moot.lab.report.own_files import is_edited
from moot.lab.runs import library, simulated
from moot.lab.runs.scenario_file import dump
from tests.cli.commands import moot

STORED = Path(__file__).parent / "fixtures" / "stored"
RELEASES = ["0.11.4", "0.12.0", "0.13.0", "0.14.0", "0.15.0"]
"""0.12.0 added the number of a cluster folder's format, and the seal on a report's scenario."""
FINDING = "0.11.4/finding/running-as-leaving-after-missed-force-leave"
REPORT = "report/slow-detection-simulator-1"
CONSUL = "0.13.0/consul/replace-server-real-1"
"""Its recipe had no `raft_peers` yet, so the voters are computed."""
GATE = "0.14.0/gate/replace-server-simulator-1"
"""Its `voters=3` did not wait for the new server's vote."""
OUTAGE = "0.14.0/gate/outage"
"""Saved from a cluster whose `voters=4` did not wait either, so its later steps now begin late."""
ETCD = "0.14.0/etcd/replace-leader-real-1"
"""Its recipe still read the ids from etcd's status."""
SCRIPT = "0.15.0/script/restart-real-0"
SLOW = "as alive for 4.588s after it crashed (limit: 1s)"


@pytest.fixture(params=RELEASES)
def release(request):
    """The folder with the files of one release."""
    return STORED / request.param


@pytest.fixture
def kept(release, own_state_folder):
    """A stopped cluster of four members, of which the third was killed."""
    return Path(shutil.copytree(release / "kept", create_state_folder() / "kept"))


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def change(file, **fields):
    file.write_text(json.dumps(json.loads(file.read_text()) | fields))


@pytest.mark.parametrize(
    ("history", "outcome", "reason"),
    [
        *[(f"{name}/saved.jsonl", "passed", "checks passed") for name in RELEASES],
        *[(f"{name}/{REPORT}.jsonl", "failed", SLOW) for name in RELEASES],
        (f"{CONSUL}.jsonl", "passed", "checks passed: quorum"),
        (f"{GATE}.jsonl", "passed", "checks passed: quorum"),
        (f"{ETCD}.jsonl", "passed", "same-value"),
        (f"{SCRIPT}.jsonl", "failed", "script: `restart.sh` exited with code 1"),
        (f"{FINDING}-real-7.jsonl", "failed", "moot-1 listed moot-2 as leaving for at least 154.344s"),
    ],
)
def test_a_history_keeps_its_records_and_its_verdict(history, outcome, reason):
    header, *records = map(json.loads, (STORED / history).read_text().splitlines())
    new_header, *new_records = map(json.loads, library.history_of(STORED / history).dump())
    assert new_records == records
    assert header.keys() - new_header.keys() <= {"headline", "mentions"}  # a report adds these for its page
    assert new_header.items() <= header.items()
    (run,) = json.loads(moot("lab", "judge", str(STORED / history), "--json").stdout)["runs"]
    assert run["outcome"] == outcome
    assert reason in run["reason"]


@pytest.mark.parametrize(
    "name",
    [
        *(f"{name}/{stem}.toml" for name in RELEASES for stem in ("saved", REPORT)),
        f"{FINDING}.toml",
        *(f"{stem}.toml" for stem in (CONSUL, GATE, OUTAGE, ETCD, SCRIPT)),
    ],
)
def test_a_scenario_keeps_all_its_keys(name):
    file = STORED / name
    assert tomllib.loads(dump(library.scenario(str(file)), file.parent)) == tomllib.loads(file.read_text())


def test_a_saved_outage_keeps_its_length():
    result = simulated.run(library.scenario(str(STORED / f"{OUTAGE}.toml")))
    _, cut, heal = result.history.of(Command)
    assert heal.began - cut.began == pytest.approx(17.4 - 4.3)
    assert (result.outcome, "`cut moot-3` began" in result.lateness) == ("passed", True)


def test_a_report_shows_its_checks_and_can_be_written_again(release, tmp_path):
    report = Path(shutil.copytree(release / "report", tmp_path / "report"))
    (history,) = report.glob("*.jsonl")
    assert "detection" in json.dumps(verdicts_in(history.with_suffix(".html"), history.read_text().split("\n")[0]))
    again = moot("lab", "run", str(history.with_suffix(".toml")), "--sim", "--report", str(report))
    assert again.returncode == 1
    assert "as alive for 4.588s" in (report / "junit.xml").read_text()


@pytest.mark.parametrize("name", RELEASES[1:])
def test_a_sealed_scenario_counts_as_unedited(name):
    assert not is_edited(STORED / name / f"{REPORT}.toml")


def test_an_agents_data_directory_keeps_its_id_keys_and_members():
    folder = STORED / "0.11.4" / "agent" / "moot"
    assert node_id(folder) == (folder / "node-id").read_text().strip()
    keys = [b64encode(key).decode() for key in load_keys(folder / "local.keyring")]
    assert keys == json.loads((folder / "local.keyring").read_text())
    restored = replay([(folder / "local.snapshot").read_bytes()], rejoin_after_leave=False)
    assert (str(restored.alive["b.global"]), restored.warnings) == ("127.0.0.12:4648", [])


def test_a_snapshot_keeps_a_lamport_time_that_has_jumped():
    snapshot = STORED / "0.14.0" / "kept" / "kept-1.snapshot"
    restored = replay([snapshot.read_bytes()], rejoin_after_leave=False)
    assert (restored.clock, restored.warnings) == (102, [])


def test_a_stopped_cluster_keeps_all_its_fields(kept):
    stored = json.loads((kept / "stopped.json").read_text())
    assert json.loads(encode_line(load_cluster("kept"))) == stored | {"format": 1}
    assert len(SavedRun(kept).history().records) == len((kept / "history.jsonl").read_text().splitlines())


@pytest.mark.slow
@pytest.mark.live
def test_a_stopped_cluster_starts(release, kept):
    change(kept / "stopped.json", working_directory=str(kept))
    for file in [*kept.glob("*.json"), *kept.glob("*.snapshot")]:  # other tests take the first addresses
        file.write_text(file.read_text().replace("127.77.0.", "127.78.240."))
    try:
        started = moot("cluster", "start", "--name", "kept")
        assert started.returncode == 0, started.stderr
        assert [agent.is_running for agent in find("kept").status().agents] == [True, True, False, True]
        id_file = Path("agents/kept-4/moot/node-id")
        assert (kept / id_file).read_text() == (release / "kept" / id_file).read_text()
    finally:
        moot("cluster", "down", "--name", "kept")


@pytest.mark.slow
@pytest.mark.parametrize("command", ["start", "down", "up 1 --detach", "logs"])
def test_a_newer_format_is_refused_and_left_unchanged(kept, command):
    change(kept / "stopped.json", format=99, unknown=True)
    before = contents(kept)
    refused = moot("cluster", *command.split(), "--name", "kept")
    assert refused.returncode != 0
    assert "stopped.json has format 99" in refused.stderr
    assert contents(kept) == before


def test_a_refused_value_is_named_with_its_file(kept):
    file = kept / "stopped.json"
    file.write_text(file.read_text().replace('"push_pull_interval":5.0', '"push_pull_interval":0.0'))
    message = moot("cluster", "start", "--name", "kept").stderr
    assert "stopped.json" in message
    assert "push_pull_interval" in message

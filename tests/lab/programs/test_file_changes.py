"""A change of a member's file takes effect, or is refused while the member still runs."""

from base64 import b64encode
from pathlib import Path

import pytest

from moot.common.errors import ConfigError
from moot.lab.language.errors import Refused
from moot.lab.language.spec import build_spec
from moot.lab.programs.moot.file_changes import FileChanges
from moot.testing import BlockingCluster

KEYED = f'server {{ encrypt = "{b64encode(bytes(32)).decode()}" }}'
CHANGES = {
    "server.encrypt": KEYED,
    "moot.encrypt_file": 'moot { encrypt_file = "/etc/key" }',
    "moot.label": 'moot { label = "blue" }',
    "moot.pool": 'moot { pool = "nomad" }',
    "moot.profile": 'moot { profile = "wan" }',
    "region": 'region = "eu"',
    "datacenter": 'datacenter = "west"',
}


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (path := tmp_path / "a.hcl").write_text("")
    return path


def started_with(file: Path, keys: tuple[str, ...] = ()) -> FileChanges:
    spec = build_spec(config=str(file), pool="serf", profile="lan", keys=keys)
    changes = FileChanges(spec)
    changes.note_start("moot-1", spec.groups[0])
    return changes


@pytest.mark.parametrize("key", CHANGES)
def test_a_change_without_effect_is_refused_in_an_edited_or_another_file(file: Path, key: str) -> None:
    changes = started_with(file)
    for path, given in ((other := file.with_name("b.hcl"), str(other)), (file, None)):
        path.write_text(CHANGES[key])
        with pytest.raises(ConfigError, match=f"{path.name}: {key} cannot change"):
            changes.check_restart("moot-1", given)


@pytest.mark.parametrize("key", CHANGES)
def test_a_value_that_was_overridden_from_the_start_may_stay(file: Path, key: str) -> None:
    file.write_text(CHANGES[key])
    changes = started_with(file)
    file.write_text(f'{CHANGES[key]}\nlog_level = "debug"')
    changes.check_restart("moot-1", None)


def test_a_file_may_follow_a_rotation_and_repeat_what_is_in_effect(file: Path) -> None:
    changes = started_with(file, keys=("old",))
    file.write_text(f'{KEYED}\ndatacenter = "dc1"\nmoot {{ profile = "lan" }}')
    changes.check_restart("moot-1", None)


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
def test_a_refused_operation_leaves_the_member_running(file: Path) -> None:
    with BlockingCluster(1, config=str(file)) as cluster:
        pid = cluster.cluster.status().agents[0].pid
        file.write_text(KEYED)
        for operation in ("restart 1", "move 1", "add", "clone 1"):
            with pytest.raises(Refused, match=r"server\.encrypt cannot change"):
                cluster.do(operation)
        file.unlink()
        with pytest.raises(Refused, match="does not exist"):
            cluster.do("restart 1")
        assert [(agent.pid, agent.is_running) for agent in cluster.cluster.status().agents] == [(pid, True)]
        file.write_text('datacenter = "west"')
        cluster.do("add")
        cluster.do("restart 2")
        with pytest.raises(Refused, match="datacenter cannot change"):
            cluster.do("restart 1")

"""The arguments of test clusters: their types, their defaults and their errors."""

from pathlib import Path
from typing import NoReturn

import msgspec
import pytest
from click.testing import CliRunner

from moot.cli.lab.cluster.lifecycle import up
from moot.lab.cluster.client import Cluster
from moot.lab.language import spec
from moot.lab.language.spec import ClusterSpec
from moot.lab.testing.options import with_paths_from
from moot.testing import (
    AsyncCluster,
    BlockingCluster,
    ClusterOptions,
    ConfigError,
    Detection,
    Group,
    SimulatedCluster,
)


class Started(Exception):
    """Carries the spec of a cluster instead of starting it."""


@pytest.mark.usefixtures("own_state_folder")
@pytest.mark.parametrize(
    ("arguments", "size", "options"),
    [
        ("", None, {}),
        ("5 --profile lan --pool serf", 5, {"profile": "lan", "pool": "serf"}),
        ("--program consul", None, {"program": "consul"}),
        (
            "5 --serf 2",
            None,
            {"group": [{"name": "moot", "size": 3}, {"name": "moot", "size": 2, "program": "serf"}]},
        ),
        (
            "--region eu --dc fra --tag a=b --no-join",
            None,
            {"region": "eu", "datacenter": "fra", "tags": {"a": "b"}, "join": False},
        ),
        ("--config a.hcl", None, {"config": Path("a.hcl")}),
    ],
)
def test_the_defaults_are_those_of_the_command_line(
    arguments: str, size: int | None, options: ClusterOptions, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def start(spec: ClusterSpec, *_args: object, **_kwargs: object) -> NoReturn:
        raise Started(spec)

    monkeypatch.setattr(Cluster, "start", start)
    monkeypatch.chdir(tmp_path)
    Path("a.hcl").write_text('moot {\n profile = "lan"\n pool = "serf"\n}')
    with pytest.raises(Started) as from_command:
        CliRunner().invoke(up, arguments, catch_exceptions=False)
    with pytest.raises(Started) as from_test, BlockingCluster(size, **options):
        pass
    assert from_test.value.args == from_command.value.args


def test_an_argument_overrides_the_configuration_file_with_a_warning(tmp_path: Path) -> None:
    config = tmp_path / "a.hcl"
    config.write_text('moot { profile = "lan" }')
    with pytest.warns(UserWarning, match="overrides these settings: moot.profile"):
        BlockingCluster(config=config, profile="local")


def test_the_types_have_all_keys_of_a_group() -> None:
    assert Group.__annotations__.keys() == {field.name for field in msgspec.structs.fields(spec.Group)}


def test_a_wrong_argument_is_an_error_for_mypy_and_at_run_time() -> None:
    """mypy reports each of these comments as unused if it accepts the line."""
    with pytest.raises(TypeError, match="did you mean profile"):
        BlockingCluster(profil="lan")  # type: ignore[call-arg]  # misspelt
    with pytest.raises(TypeError, match="did you mean encrypt"):
        AsyncCluster(encrypted=True)  # type: ignore[call-arg]  # misspelt
    with pytest.raises(ConfigError, match="did you mean lan"):
        AsyncCluster(profile="lam")  # type: ignore[arg-type]  # misspelt
    with pytest.raises(ConfigError, match="did you mean probe_interval"):
        AsyncCluster(settings={"probe_intervall": 1})  # type: ignore[typeddict-unknown-key]  # misspelt
    with pytest.raises(TypeError, match="'program', which needs real agents"):
        SimulatedCluster(program="consul")  # type: ignore[call-arg]  # only for real agents
    with pytest.raises(TypeError, match="'program', which needs real agents"):
        SimulatedCluster(group=[{"name": "a", "program": "serf"}])  # type: ignore[typeddict-unknown-key]  # as above


def test_a_bound_is_read_as_in_a_scenario_when_it_is_given() -> None:
    assert Detection(within="1m30s").within == 90  # type: ignore[arg-type]  # the field holds a number
    with pytest.raises(ConfigError, match="within: must be a duration"):
        Detection(within=-1)


def test_the_paths_of_groups_begin_at_the_folder_too() -> None:
    located = with_paths_from(Path("/tests"), {"group": [{"program": "a.toml"}, {"program": "serf", "config": "b"}]})
    assert located == {"group": [{"program": "/tests/a.toml"}, {"program": "serf", "config": Path("/tests/b")}]}

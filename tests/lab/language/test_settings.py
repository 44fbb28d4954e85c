"""A scenario and an agent's file have the same protocol settings, with the same limits."""

import json

import pytest

from moot.agent.config.keys import protocol_key
from moot.agent.config.loading import load
from moot.common.errors import ConfigError
from moot.gossip.config import SerfConfig, SwimConfig
from moot.gossip.settings import SETTINGS, SettingValue
from moot.lab.language.spec import build_spec
from moot.lab.language.spec_file import load_cluster
from moot.lab.programs.moot.settings import protocol_of


def test_each_setting_is_a_field_of_exactly_one_layer() -> None:
    assert [name for name in SETTINGS if hasattr(SwimConfig, name) == hasattr(SerfConfig, name)] == []


@pytest.mark.parametrize(
    ("name", "value", "limits"),
    [
        ("push_pull_interval", "0s", "a duration of at least 10ms"),
        ("reconnect_timeout", "9ms", "a duration of at least 10ms"),
        ("reconnect_interval", -1, "a duration of at least 10ms"),
        ("query_size_max", 0, "a number from 1 to 16384"),
        ("suspicion_mult", 0, "a number from 1 to 1000"),
        ("gossip_nodes", 2**63, "a number from 0 to 1000"),
        ("packet_size_max", 127, "a number from 128 to 16384"),
        ("user_event_size_max", 9217, "a number from 1 to 9216"),
    ],
)
def test_an_error_names_the_setting_and_its_limits(name: str, value: SettingValue, limits: str) -> None:
    with pytest.raises(ConfigError, match=f"^c.toml:2: cluster.settings.{name}: must be {limits}"):
        load_cluster(f"[cluster.settings]\n{name} = {json.dumps(value)}", "c.toml", build_spec)
    with pytest.raises(ConfigError, match=f"{protocol_key(name)}: must be {limits}$"):
        load(options={protocol_key(name): value})


def test_only_the_timing_block_of_a_group_overrides_the_settings_of_its_cluster() -> None:
    spec = build_spec(settings={"reconnect_interval": 1.0, "reconnect_timeout": 1.0})
    config = load(options={"moot.timing.reconnect_interval": "2s", "moot.reconnect_timeout": "2s"})
    _, serf = protocol_of(spec, config)
    assert (serf.reconnect_interval, serf.reconnect_timeout) == (2.0, 1.0)

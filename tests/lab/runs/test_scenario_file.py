"""Scenario files: reading, writing, and errors with line numbers."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.common.errors import ConfigError
from moot.lab.cluster.control import CheckScenario
from moot.lab.cluster.lines import decode_line, encode_line
from moot.lab.language.goals import HasStatus
from moot.lab.language.operations import Loss, Partition
from moot.lab.language.scenario import Expect, RandomFaults, Scenario, Step, Wait
from moot.lab.language.spec import build_spec
from moot.lab.language.views import Status
from moot.lab.runs.scenario_file import dump, load

WHOLE = """
name = "whole"
description = '''
two
lines'''
references = "a report 🐛"
settle = "1m"

[cluster]
size = 6
profile = "lan"
keys = "first"
islands = ["1-3", "4-6"]
snapshots = true

[cluster.settings]
probe_interval = "500ms"
event_buffer = 64

[[step]]
at = "2s"
do = ["partition 1 2", "loss 10%"]
for = 20

[[step]]
after = "1s"
until = "3 failed"
within = "30s"

[[step]]
random = ["kill", "cut"]
for = "1m"
every = 7
members = "2-4"

[[expect]]
check = "accuracy"
max_false_failures = 2
grace = "10s"
backend = "real"
must_fail = true
"""


def test_a_scenario_is_read_and_written() -> None:
    scenario = load(WHOLE)
    assert scenario == Scenario(
        name="whole",
        description="two\nlines",
        references=("a report 🐛",),
        settle=60.0,
        cluster=build_spec(
            size=6,
            profile="lan",
            keys=("first",),
            islands=(("1-3",), ("4-6",)),
            snapshots=True,
            settings={"probe_interval": 0.5, "event_buffer": 64},
        ),
        steps=(
            Step(do=(Partition((("1",), ("2",))), Loss(0.1)), at=2.0, lasts=20.0),
            Wait(until=HasStatus(("3",), Status.FAILED), within=30.0, after=1.0),
            RandomFaults(faults=("kill", "cut"), lasts=60.0, every=7.0, members=("2-4",)),
        ),
        expects=(
            Expect(
                check="accuracy", parameters={"max_false_failures": 2, "grace": 10.0}, backend="real", must_fail=True
            ),
        ),
    )
    assert load(dump(scenario)) == scenario
    assert dump(scenario).count("[[step]]") == 3


def test_a_scenario_reaches_the_supervisor_unchanged() -> None:
    request = CheckScenario(load(WHOLE + '[[expect]]\ncheck = "same-value"\nname = "state"'))
    assert decode_line(encode_line(request), CheckScenario) == request


@pytest.mark.parametrize(
    "step",
    [
        'at = "1m30s"\ndo = "kill 1"',
        'do = "force-leave nobody"',
        'do = ["add 1", "kill 6"]',
        'do = "add 2"\n[[step]]\nuntil = "moot-7 alive"',
        'do = ["clone 3", "kill moot-3~2"]',
        'do = "join 1 1"',
        'do = "join 1 192.0.2.1:7946"',
    ],
)
def test_valid_steps_are_accepted(step: str) -> None:
    scenario = load(f'name = "x"\n[[step]]\n{step}')
    assert load(dump(scenario)) == scenario


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ('name = "whole"', "name = whole", "2: "),
        ('name = "whole"', "title = 1", "2: title: unknown"),
        ('settle = "1m"', 'settle = "soon"', "7: settle: 'soon' is not a duration"),
        ('settle = "1m"', "size = 5", "7: size: belongs in [cluster]; the keys here are: name, "),
        ("size = 6", "settle = 5", "10: cluster.settle: belongs at the top of the file"),
        ("size = 6", "buddy = false", "10: cluster.buddy: belongs in [cluster.settings]"),
        ("event_buffer = 64", "packet_overhead = 1", "18: cluster.settings.packet_overhead: unknown"),
        ("size = 6", "size = 0", "10: cluster.size: Expected `int` >= 1"),
        (
            'profile = "lan"',
            'profile = "moon"',
            "11: cluster.profile: invalid value 'moon'; choose local, lan or wan",
        ),
        ("event_buffer = 64", "event_buffer = 0", "18: cluster.settings.event_buffer"),
        (
            "event_buffer = 64",
            "event_bufer = 64",
            "18: cluster.settings.event_bufer: unknown; did you mean event_buff",
        ),
        ('"loss 10%"]', '"loss 110%"]', "22: step.1.do.2: '110%' is not a fraction"),
        ('"loss 10%"]', '"loss 10% 9"]', "22: step.1.do: there is no member 9"),
        ('"loss 10%"]', '"start 2 via moot-7"]', "22: step.1.do: there is no member moot-7"),
        ('"loss 10%"]', '"force-leave 9"]', "22: step.1.do: there is no member 9"),
        ('"loss 10%"]', '"kill 7", "add 1"]', "22: step.1.do: there is no member 7"),
        ('"loss 10%"]', '"kill moot-3~2"]', "22: step.1.do: there is no member moot-3~2"),
        ('for = "1m"', "", "30: step.3: needs the key `for`"),
        ('["kill", "cut"]', "[]", "31: step.3.random: name at least one kind"),
        (
            "max_false_failures = 2",
            'max_false_failures = "5m"',
            "38: expect.1.max_false_failures: Expected `int`, got `str`",
        ),
        (
            "max_false_failures = 2",
            "max_false_failures = 1.5",
            "38: expect.1.max_false_failures: Expected `int`, got `float`",
        ),
        ("max_false_failures = 2", "max_false_failures = -1", "38: expect.1.max_false_failures: Expected `int` >= 0"),
        ('at = "2s"', 'at = "2s"\nafter = 1', "22: step.1.after: cannot be combined with at"),
        ('until = "3 failed"', "", "25: step.2: needs one of the keys `do`, `until` or `random`"),
        ('until = "3 failed"', 'until = "3 tired"', "27: step.2.until: '3 tired' is not a goal"),
        ('until = "3 failed"', 'until = "moot-3~2 alive"', "27: step.2.until: there is no member moot-3~2"),
        ('["kill", "cut"]', '["dance"]', "31: step.3.random: 'dance' is not a random fault"),
        ('members = "2-4"', 'members = "2-7"', "34: step.3.members: there is no member 2-7"),
        ('check = "accuracy"', 'check = "beauty"', "37: expect.1.check: there is no check 'beauty'"),
        (
            "max_false_failures = 2",
            "least = 2",
            "38: expect.1.least: unknown; choose max_false_failures, max_per_view,",
        ),
        ("max_false_failures = 2", "healthy_only = 1", "38: expect.1.healthy_only: Expected `bool`"),
        (
            'backend = "real"',
            'backend = "mars"',
            "40: expect.1.backend: invalid value 'mars'; choose simulator or real",
        ),
    ],
)
def test_errors_name_the_line_and_the_key(old: str, new: str, error: str) -> None:
    assert old in WHOLE
    with pytest.raises(ConfigError, match=f"^file.toml:{re.escape(error)}"):
        load(WHOLE.replace(old, new), "file.toml")


def test_an_unknown_check_shows_how_to_name_ones_own() -> None:
    with pytest.raises(ConfigError, match=r"Name your own check as FILE\.py:FUNCTION"):
        load(WHOLE.replace('check = "accuracy"', 'check = "one_leader"'), "file.toml")


@pytest.mark.slow
@given(st.text(max_size=200))
def test_any_text_is_a_scenario_or_a_config_error(text: str) -> None:
    for attempt in (text, WHOLE.replace("kill", text), WHOLE.replace("3 failed", text), WHOLE + text):
        try:
            scenario = load(attempt)
        except ConfigError:
            continue
        assert load(dump(scenario)) == scenario


def test_a_recipe_is_recognised() -> None:
    with pytest.raises(ConfigError, match="is a recipe, not a scenario"):
        load('command = "service $name"')


def test_a_scenario_can_have_as_many_steps_as_an_hour_of_random_faults() -> None:
    text = 'name = "long"\n' + 720 * '[[step]]\ndo = "kill 3"\n[[step]]\ndo = "start 3"\n'
    assert len(load(text).steps) == 1440

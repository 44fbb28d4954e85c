"""A resized scenario keeps its meaning, or is refused."""

import pytest

from moot.common.errors import ConfigError
from moot.lab.language.scenario import Scenario
from moot.lab.runs.resize import resized
from moot.lab.runs.scenario_file import check, load


def scenario(*operations: str, cluster: str = "size = 6") -> Scenario:
    steps = "".join(f'[[step]]\ndo = "{operation}"\n' for operation in operations)
    return load(f'name = "x"\n[cluster]\n{cluster}\n{steps}')


@pytest.mark.parametrize(
    ("before", "size", "after", "sides"),
    [
        ("partition 1-3 4-6", 12, "partition 1-3,7-9 4-6,10-12", "6 and 6"),
        ("partition 1,2 3-6", 9, "partition 1-2,7 3-6,8-9", "3 and 6"),
        ("partition 1 !1", 9, "partition 1 !1", "1 and 8"),
        ("partition 1,2", 3, "partition 1,2", "2 and 1"),
        ("partition 1 2", 9, "partition 1 2", "1, 1 and 7"),
    ],
)
def test_a_partition_keeps_its_number_of_sides(before: str, size: int, after: str, sides: str) -> None:
    changed, notes = resized(scenario(before), size)
    assert changed == scenario(after, cluster=f"size = {size}")
    assert notes == [f"step 1: `{after}` has sides of {sides} members"]


def test_a_partition_names_its_clients() -> None:
    cluster = 'program = "nomad"\nclients = 1\nsize = '
    changed, _ = resized(scenario("partition 1 2,moot-client-1", cluster=f"{cluster}2"), 5)
    assert changed == scenario("partition 1,3 2,4-5,moot-client-1", cluster=f"{cluster}5")


def test_steps_that_do_not_depend_on_the_size_are_kept() -> None:
    original = scenario("add 2", "clone 3", "kill moot-3~2", "force-leave nobody", "restart all")
    changed, _ = resized(original, 3)
    check(changed)
    assert changed.steps == original.steps


@pytest.mark.parametrize(
    ("original", "reason"),
    [
        (scenario("kill 1", "kill 5"), "step 2: `5` names a member that would not exist"),
        (scenario("force-leave moot-6"), "`moot-6` names a member that would not exist"),
        (scenario("prune moot-6.global", cluster='size = 6\npool = "nomad"'), "would not exist"),
        (scenario("kill !1-4"), "would select no member"),
        (scenario("partition 1,2 3,4"), "would lose a side"),
        (scenario("add 1", "kill 7"), "`7` names an added member"),
        (scenario("kill 7", cluster='size = 6\npool = "nomad"\nclients = 1'), "`7` selects a client"),
        (scenario("kill 4", cluster='size = 3\nprogram = "nomad"\nclients = 1'), "`4` selects a client"),
        (scenario("kill 5", cluster='size = 6\nprogram = "nomad"\nclients = 1'), "would not exist"),
        (scenario("kill 3-5", cluster='size = 6\nprogram = "nomad"\nclients = 1'), "would not exist"),
        (scenario(cluster='islands = ["1-2"]'), "with islands"),
        (scenario(cluster='group = [{ name = "eu" }, { name = "us" }]'), "with groups"),
    ],
)
def test_a_size_that_changes_the_meaning_is_refused(original: Scenario, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason):
        resized(original, 4)

"""Clusters that start from a list of members, instead of joining."""

import pytest
from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.checks.custom.run import Run
from moot.lab.checks.judge import judge
from moot.lab.history.history import History, load
from moot.lab.history.records import Introduced, Seen
from moot.lab.language.spec import JOINS_MAX, ClusterSpec, build_spec
from moot.lab.runs import library, scenario_file, simulated
from moot.lab.runs.recipes import checks_of_recipes


def with_pairs(history: History) -> History:
    """The same history, with a Seen record for each pair of members in place of each list."""
    expanded = replace(history, records=[])
    for record in history.records:
        if isinstance(record, Introduced):
            pairs = [(one, other) for one in record.members for other in record.members if one != other]
            expanded.records += [record.seen(*pair) for pair in pairs]
        else:
            expanded.add(record)
    return expanded


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        (build_spec(size=JOINS_MAX), False),
        (build_spec(size=JOINS_MAX + 1), True),
        (build_spec(size=3, start="list"), True),
        (build_spec(size=500, start="joins"), False),
        (build_spec(size=500, join=False), False),
        (build_spec(size=500, serf=1), False),
    ],
)
def test_large_clusters_of_moot_agents_start_from_a_list_by_default(spec: ClusterSpec, expected: bool) -> None:
    assert spec.starts_from_list is expected


def test_a_list_that_cannot_be_used_is_refused() -> None:
    with pytest.raises(ConfigError, match="other programs must join"):
        build_spec(serf=1, start="list")
    with pytest.raises(ConfigError, match="has no effect"):
        build_spec(join=False, start="list")


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["dark-host", "rolling-restart", "snapshot-in-outage", "two-pools-merge", "zombie-after-prune"]
)
def test_a_list_means_the_same_as_a_record_for_each_pair(name: str) -> None:
    scenario = library.scenario(name)
    scenario = replace(scenario, cluster=replace(scenario.cluster, start="list"))
    result = simulated.run(scenario, seed=1)
    assert result.as_expected

    history = load(result.history.dump())
    assert [tuple(record.members) for record in history.of(Introduced)] == scenario.cluster.pools
    assert all(seen.observer == seen.subject for seen in history.of(Seen) if seen.at == 0.0)
    expanded = with_pairs(history)
    assert (
        judge(scenario, history, checks_of_recipes).verdicts == judge(scenario, expanded, checks_of_recipes).verdicts
    )
    assert [state.views for state in Run(history).states()] == [state.views for state in Run(expanded).states()]


def test_the_first_state_has_the_members_even_if_a_step_follows_at_once() -> None:
    history = simulated.run(
        scenario_file.load('name = "s"\ncluster.start = "list"\nstep = [{do = "kill 3"}]'), 1
    ).history
    assert len(next(Run(history).states()).running) == 4

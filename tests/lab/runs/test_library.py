"""The library of scenarios: each passes in the simulator, over several seeds."""

import json
from functools import cache

import pytest

from moot.common.errors import ConfigError
from moot.lab.checks.results import Result, RunOutcome
from moot.lab.runs import library
from moot.lab.runs.play import timeout_of
from moot.lab.runs.scenario_file import dump, load
from moot.lab.runs.simulated import run
from tests.support import digests
from tests.support.same_run import check_same_run

FIRST_SEED, *LATER_SEEDS = digests.SEEDS


@cache
def simulated(name: str, seed: int) -> Result:
    """With the last seed, messages travel as bytes."""
    return run(library.scenario(name), seed, wire=seed == LATER_SEEDS[-1])


@pytest.mark.parametrize("seed", [FIRST_SEED, *(pytest.param(seed, marks=pytest.mark.slow) for seed in LATER_SEEDS)])
@pytest.mark.parametrize("name", library.names())
def test_a_scenario_passes_and_has_its_digest(name: str, seed: int) -> None:
    """The digest is the same in every process and Python, and whether messages travel as objects or as bytes."""
    result = simulated(name, seed)
    assert {expect.check: verdict for expect, verdict in result.verdicts if not verdict} == {}
    assert result.outcome is RunOutcome.PASSED
    recorded = json.loads(digests.FILE.read_text())
    assert result.digest == recorded.get(f"{name} {seed}"), digests.__doc__


@pytest.mark.slow
@pytest.mark.parametrize("name", library.names())
def test_neither_polling_nor_a_blip_turns_a_verdict_around(name: str) -> None:
    check_same_run(simulated(name, FIRST_SEED))


def test_every_scenario_has_its_name_a_description_and_references_and_can_be_written() -> None:
    assert len(library.names()) >= 20
    for name in library.names():
        scenario = library.scenario(name)
        assert (scenario.name, bool(scenario.description), bool(scenario.references)) == (name, True, True)
        assert load(dump(scenario)) == scenario
    with pytest.raises(ConfigError, match="partition-heals"):
        library.text("../secrets")


def test_a_recipes_time_factor_stretches_only_a_built_in_scenario() -> None:
    original = library.scenario("dark-host")
    slow = library.for_program(original, "nomad", built_in=True)
    assert (*slow.cluster.programs, slow.settle, slow.start_within, timeout_of(slow)) == (
        "nomad",
        50.0,
        600.0,
        3290.0,
    )
    assert [step.delay for step in slow.steps] == [65.0, 0.0]
    assert [expect.parameters for expect in slow.expects[:2]] == [{"within": 75.0}, {"within": 150.0}]
    assert load(dump(slow)) == slow
    assert library.for_program(original, "nomad", built_in=False).steps == original.steps


@pytest.mark.parametrize(
    ("name", "built_in", "clients"),
    [
        ("servers-return", True, ["moot-4", "moot-5"]),
        ("two-pools-merge", True, []),
        ("servers-return", False, []),
    ],
)
def test_a_built_in_scenario_has_three_consul_servers_in_a_pool(
    name: str, built_in: bool, clients: list[str]
) -> None:
    adapted = library.for_program(library.scenario(name), "consul", built_in=built_in)
    assert [agent.name for agent in adapted.cluster.agents() if not agent.is_server] == clients
    assert load(dump(adapted)) == adapted


@pytest.mark.parametrize(
    ("keys", "seconds"),
    [
        ("", 600),
        ('cluster.profile = "wan"', 4500),
        ('cluster.program = "nomad"', 3000),
        ('step = [{ do = "add 1 nomad" }]', 3000),
        ('cluster.program = "nomad"\ntimeout = "600s"', 600),
    ],
)
def test_only_the_default_timeout_grows_with_the_limits_of_the_checks(keys: str, seconds: float) -> None:
    assert timeout_of(load(dump(load(f'name = "slow"\n{keys}')))) == seconds


def test_a_history_that_exhausts_the_memory_gets_a_clear_error(tmp_path, monkeypatch) -> None:
    def exhaust(lines):
        raise MemoryError

    monkeypatch.setattr(library.history, "load", exhaust)
    (file := tmp_path / "big.jsonl").touch()
    with pytest.raises(ConfigError, match=r"big\.jsonl: out of memory; a history needs about five times"):
        library.history_of(file)

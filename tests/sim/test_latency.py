"""Latency models: what they draw, and how scenarios describe them."""

from random import Random
from statistics import median, quantiles

import pytest
from msgspec.structs import replace

from moot.agent.lab.shrink import plainer_cluster
from moot.agent.lab.variations import renamed
from moot.agent.scenario import ClusterSpec, Scenario, dump, load
from moot.gossip.errors import ConfigError
from moot.gossip.faults.conditions import Arrival, Conditions, Fault
from moot.gossip.faults.latency import CROSSING_MAX, Constant, LogNormal, Matrix, Model, Uniform, placed

NAMES = ["n0", "n1", "n2", "n3"]
TWO_SITES = Matrix(("1,2", "3,4"), ((0.001, 0.04), (0.05, 0.002)))
MODELS: list[Model] = [Constant(0.003), Uniform(0.001, 0.01), LogNormal(0.002, 0.4), replace(TWO_SITES, sigma=0.2)]


def drawn(latency: Model, source: str = "n0", to: str = "n1") -> list[float]:
    rng = Random(1)
    return [latency.draw(rng, source, to) for _ in range(4000)]


def test_each_model_draws_from_its_distribution() -> None:
    assert set(drawn(Constant(0.003))) == {0.003}
    uniform = drawn(Uniform(0.001, 0.01))
    assert 0.001 <= min(uniform) < 0.0012
    assert 0.0098 < max(uniform) <= 0.01
    assert median(uniform) == pytest.approx(0.0055, rel=0.05)
    log_normal = drawn(LogNormal(0.002, 0.4))
    assert median(log_normal) == pytest.approx(0.002, rel=0.05)
    assert quantiles(log_normal, n=100)[97] == pytest.approx(0.002 * 2.718 ** (0.4 * 2.05), rel=0.1)
    assert max(drawn(LogNormal(CROSSING_MAX, 3.0))) == CROSSING_MAX


def test_a_matrix_has_a_latency_from_each_zone_to_each() -> None:
    zones = placed(TWO_SITES, NAMES)
    links = {link: zones.draw(Random(1), *link.split()) for link in ("n0 n1", "n0 n2", "n3 n1", "n2 n3", "n2~2 n3")}
    assert links == {"n0 n1": 0.001, "n0 n2": 0.04, "n3 n1": 0.05, "n2 n3": 0.002, "n2~2 n3": 0.002}
    assert zones.draw(Random(1), "a stranger", "n3") == 0.04
    assert median(drawn(placed(replace(TWO_SITES, sigma=0.3), NAMES), "n0", "n3")) == pytest.approx(0.04, rel=0.05)


@pytest.mark.parametrize("model", MODELS, ids=lambda model: type(model).__name__)
def test_a_latency_is_the_same_after_it_was_written_and_read(model: Model) -> None:
    scenario = Scenario(name="far", cluster=ClusterSpec(size=4, latency=model))
    assert load(dump(scenario)).cluster.latency == model


@pytest.mark.parametrize(
    ("written", "error"),
    [
        ("latency = 3", "3: network.latency: "),
        (
            'latency = { model = "slow" }',
            "3: network.latency.model: invalid value 'slow'; choose constant, uniform, lognormal or matrix",
        ),
        ('latency = { model = "constant", time = "2m" }', "3: network.latency.time: must be from 0 to 60 s"),
        ('latency = { model = "constant", time = "1ms", low = 1 }', "3: network.latency.low: unknown"),
        ('latency = { model = "uniform", low = "2ms", high = "1ms" }', "network.latency.high: must not be below low"),
        ('latency = { model = "matrix", zones = ["1-4"], times = [[1]] }', "in one zone, but moot-5 is in 0"),
        ('latency = { model = "matrix", zones = ["1-5", "5"], times = [[1, 1], [1, 1]] }', "moot-5 is in 2"),
        ('latency = { model = "matrix", zones = ["1-5"], times = [[1, 1]] }', "latency.times: must be 1 rows of 1"),
        ("bandwidth = 3", "3: network.bandwidth: unknown"),
    ],
)
def test_errors_in_a_network_name_the_line(written: str, error: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(f'name = "far"\n[network]\n{written}\n')
    assert error in str(caught.value)


def test_zones_follow_members_that_are_renumbered() -> None:
    scenario = Scenario(name="far", cluster=ClusterSpec(size=4, latency=TWO_SITES))
    turned, fewer = renamed(scenario, {1: 4, 2: 3, 3: 2, 4: 1}), renamed(scenario, {3: 1, 4: 2})
    assert turned is not None
    assert turned.cluster.latency == Matrix(("3-4", "1-2"), TWO_SITES.times)
    assert fewer is not None
    assert fewer.cluster.latency == Matrix(("1-2",), ((0.002,),))
    assert [plainer.cluster.latency for plainer in plainer_cluster(scenario)] == [None]


def test_latency_remains_when_faults_are_healed() -> None:
    source, conditions = Conditions(), Conditions()
    source.latency = placed(TWO_SITES, NAMES)
    conditions.become(source)
    conditions.faults["late"] = Fault(delay=1.0)
    assert conditions.packet("n0", "n2", Random(1)) == (Arrival(1.04),)
    conditions.clear()
    assert conditions.packet("n0", "n2", Random(1)) == (Arrival(0.04),)
    assert conditions.stream("n3", "n0", Random(1)) == Arrival(0.05)

"""The `[cluster]` table: groups, their short forms, and the members that they describe."""

import pytest
import tomli_w

from moot.common.errors import ConfigError
from moot.lab.language.operations import Add
from moot.lab.language.roster import Roster
from moot.lab.language.spec import ClusterSpec, Group, build_spec
from moot.lab.language.spec_file import cluster_table, load_cluster
from moot.lab.programs.description import local_spec

MIXED = """
[cluster]
pool = "nomad"
[[cluster.group]]
name = "eu"
size = 2
region = "eu"
config = "eu.hcl"
[[cluster.group]]
name = "ring"
program = "ring.toml"
"""
SPEC = load_cluster(MIXED, "/clusters/mixed.toml", local_spec)


def test_groups_name_their_members_and_their_paths_are_relative_to_the_file() -> None:
    assert (SPEC.size, SPEC.names) == (3, ["eu-1", "eu-2", "ring-1"])
    assert (SPEC.groups[0].config, SPEC.groups[1].program) == ("/clusters/eu.hcl", "/clusters/ring.toml")
    assert Roster(SPEC).member_name("eu-2") == "eu-2.eu"
    assert load_cluster(tomli_w.dumps({"cluster": cluster_table(SPEC)}), "elsewhere.toml", build_spec) == SPEC


@pytest.mark.parametrize(
    ("pool", "given", "used"), [("nomad", "", "moot"), ("nomad", "east", "east"), ("serf", "", "")]
)
def test_members_have_the_label_that_their_pool_uses(pool: str, given: str, used: str) -> None:
    spec = load_cluster(f'[cluster]\npool = "{pool}"\nlabel = "{given}"', "c.toml", build_spec)
    assert {agent.label for agent in Roster(spec).agents.values()} == {used}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("[cluster]", (3, "nomad", False, True)),
        ("[cluster]\nclients = 1\nsnapshots = true", (3, "nomad", True, True)),
        ('[cluster]\nprogram = "serf"\nprofile = "lan"', (3, "serf", False, False)),
        ('name = "a scenario"\n[cluster]', (5, "serf", False, False)),
    ],
)
def test_defaults_fill_only_what_is_missing(text: str, expected: tuple[int, str, bool, bool]) -> None:
    spec = load_cluster(text, "c.toml", local_spec)
    assert (spec.size, spec.pool, spec.snapshots, bool(spec.settings)) == expected


@pytest.mark.linux
def test_only_clusters_of_moot_agents_default_to_the_loopback_network() -> None:
    kinds = [spec.network_kind for spec in (build_spec(), build_spec(serf=1), build_spec(program="nomad"), SPEC)]
    assert kinds == ["loopback", "namespaces", "namespaces", "namespaces"]
    assert build_spec(serf=1, network="loopback").network_kind == "loopback"


@pytest.mark.parametrize(
    ("spec", "added", "expected"),
    [
        (SPEC, None, ("eu-3", "moot")),
        (SPEC, "ring", ("ring-2", "/clusters/ring.toml")),
        (SPEC, "serf", ("eu-3", "serf")),
        (build_spec(size=3, serf=1), None, ("moot-4", "moot")),
        (build_spec(size=3, program="consul"), None, ("moot-4", "consul")),
    ],
)
def test_a_new_member_continues_its_group(spec: ClusterSpec, added: str | None, expected: tuple[str, str]) -> None:
    (agent,) = Roster(spec).new_agents(Add(program=added))
    assert (agent.name, agent.program) == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("size = 3", r"c.toml:1: needs a \[cluster\] table"),
        (MIXED.replace('pool = "nomad"', "size = 3"), "c.toml:3: cluster.size: cannot be combined with groups"),
        (
            MIXED.replace("program =", "porgram ="),
            "c.toml:11: cluster.group.2.porgram: unknown; did you mean program",
        ),
        ("[[cluster.group]]\nsize = 2", "needs the key `name`"),
    ],
)
def test_a_mistake_names_its_line_and_key(text: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        load_cluster(text, "c.toml", local_spec)


def test_members_that_run_serf_instead_keep_the_tags_of_their_group() -> None:
    spec = build_spec(serf=1, groups=(Group(name="web", size=2, tags={"role": "web"}),))
    assert [group.tags for group in spec.groups] == [{"role": "web"}] * 2


@pytest.mark.parametrize(
    ("programs", "is_warned"),
    [
        (["/db/recipe.toml", "/app/recipe.toml"], True),
        (["etcd", "/mine/etcd.toml"], True),
        (["/db/db.toml", "/app/app.toml"], False),
        (["/app/recipe.toml", "/app/recipe.toml"], False),
    ],
)
def test_recipes_that_count_as_one_program_get_a_warning(programs: list[str], is_warned: bool) -> None:
    spec = ClusterSpec(groups=tuple(Group(name="g", program=program) for program in programs))
    expected = [f"{' and '.join(programs)} count as one program"] if is_warned else []
    assert [warning.partition(",")[0] for warning in spec.warnings()] == expected

"""The roster: what selectors mean, and the names and numbers of new agents."""

from typing import Any

import pytest

from moot.common.errors import ConfigError
from moot.lab.language.errors import Refused
from moot.lab.language.operations import Add, Clone
from moot.lab.language.pools import Pools
from moot.lab.language.roster import Roster
from moot.lab.language.selectors import selector_for
from moot.lab.language.spec import Group, build_spec
from moot.lab.language.syntax import format_operation, parse_operation

SPEC = build_spec(size=3, prefix="m", pool="nomad", clients=1)


@pytest.mark.parametrize(
    ("text", "resolved"),
    [
        ("kill all", "kill m-1,m-2,m-3,m-client-1"),
        ("slow !2 1s", "slow m-1,m-3 1s"),
        ("cut 1>all", "cut m-1>all"),
        ("partition 1,1 2", "partition m-1 m-2"),
        ("join all 1", "join m-2,m-3 m-1"),
        ("join 1 192.0.2.1,2", "join m-1 m-2,192.0.2.1"),
        ("kill !m-1.global,!2", "kill m-3,m-client-1"),
        ("cut m-1.global>m-2", "cut m-1>m-2"),
        ("join 1 m-2.global", "join m-1 m-2"),
        ("prune m-1.eu by m-2.global", "prune m-1.eu by m-2"),
        ("prune nobody by 2", "prune nobody by m-2"),
    ],
)
def test_selectors_are_replaced_with_names(text: str, resolved: str) -> None:
    assert format_operation(Roster(SPEC).resolve(parse_operation(text))) == resolved


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("partition 1,2 2-3", "m-2 is on two sides"),
        ("force-leave 9", "there is no member 9"),
        ("force-leave 1-2", "exactly one member"),
        ("slow m-client-1 1s", "m-client-1 is a client-only agent, which does not gossip"),
        ("cut 1>m-client-*", "m-client-1 is a client-only agent"),
        ("partition 1 !m-client-1", "m-client-1 is a client-only agent"),
        ("cut m-*,m-client-2", "there is no member m-client-2"),
        ("kill 1,!1", "selects no member"),
    ],
)
def test_impossible_selections_are_refused(text: str, error: str) -> None:
    with pytest.raises(ConfigError, match=error):
        Roster(SPEC).resolve(parse_operation(text))


def test_a_member_cannot_join_only_itself() -> None:
    with pytest.raises(Refused, match="m-1 cannot join itself"):
        Roster(SPEC).resolve(parse_operation("join 1 1"))


@pytest.mark.parametrize("text", ["cut 2>2", "loss 5% 2<>m-2", "partition all", "partition 1-3"])
def test_a_fault_that_affects_no_link_is_refused(text: str) -> None:
    with pytest.raises(Refused, match=r"no link to itself|separates nothing"):
        Roster(SPEC).resolve(parse_operation(text))


def test_added_members_get_the_next_numbers_even_after_a_clone() -> None:
    roster = Roster(SPEC)
    for operation in (Clone(("m-2",)), Add(1), Clone(("m-2~2",))):
        roster.add(roster.new_agents(operation))
    assert roster.names == ["m-1", "m-2", "m-3", "m-4", "m-2~2", "m-2~3", "m-client-1"]


def test_names_in_the_pool_are_translated_to_agents_and_back() -> None:
    roster = Roster(SPEC)
    roster.add(roster.new_agents(Clone(("m-2",))))
    assert roster.member_name("m-2~2") == "m-2.global"
    assert roster.agent_name("m-2.global") == "m-2"
    assert roster.agent_name("stranger") == roster.member_name("stranger") == "stranger"


def test_the_clients_of_a_recipe_are_members_and_keep_their_role() -> None:
    spec = build_spec(size=1, prefix="m", program="nomad", clients=1)
    roster = Roster(spec)
    for operation in (Add(), Add(clients=True)):
        roster.add(roster.new_agents(operation))
    assert roster.members == ["m-1", "m-client-1", "m-2", "m-client-2"]
    saved = roster.as_spec(Pools([tuple(roster.members)]))
    assert [(agent.name, agent.group.role) for agent in saved.agents()] == list(
        zip(roster.members, ["server", "client"] * 2, strict=True)
    )


def grown(*operations: Add, **cluster: Any) -> Roster:
    roster = Roster(build_spec(**cluster))
    for operation in operations:
        roster = roster.after(operation)
    return roster


@pytest.mark.parametrize(
    "roster",
    [
        grown(Add(2), size=3, prefix="m", program="nomad", clients=1),
        grown(Add(clients=True), Add(2), size=3, prefix="m", program="consul"),
    ],
)
@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("kill 4", "4 is ambiguous; write m-4 or m-client-1"),
        ("kill 5", "5 is ambiguous; write m-5 or m-4"),
        ("kill 1-4", "4 is ambiguous"),
        ("kill 4-5", "5 is ambiguous"),
        ("kill 4,5,6", "4 is ambiguous"),
        ("kill !4", "4 is ambiguous"),
        ("cut 1>4", "4 is ambiguous"),
        ("force-leave 4", "4 is ambiguous"),
    ],
)
def test_a_number_that_misses_the_server_of_that_name_is_refused(roster: Roster, text: str, error: str) -> None:
    with pytest.raises(ConfigError, match=error):
        roster.resolve(parse_operation(text))


@pytest.mark.parametrize("text", ["kill 2", "cut 2", "prune 2"])
def test_a_number_is_also_ambiguous_if_the_groups_have_other_names(text):
    groups = (Group(name="boss", program="nomad"), Group(name="worker", program="nomad", role="client"))
    with pytest.raises(ConfigError, match="write boss-2 or worker-1"):
        grown(Add(), groups=groups).resolve(parse_operation(text))


@pytest.mark.parametrize("text", ["cut 4", "slow 3-4 1s", "cut m-client-1", "partition 1 4"])
def test_a_fault_for_a_client_only_agent_is_refused_with_the_reason(text):
    with pytest.raises(ConfigError, match="m-client-1 is a client-only agent"):
        grown(size=3, prefix="m", pool="nomad", clients=1).resolve(parse_operation(text))


@pytest.mark.parametrize(
    ("roster", "members", "names"),
    [
        (grown(size=3, prefix="m", program="nomad", clients=1), "4", "m-client-1"),
        (grown(Add(), size=3, prefix="m", program="nomad", clients=1), "3-5", "m-3,m-client-1,m-4"),
        (grown(Add(), size=3, prefix="m", pool="nomad", clients=1), "4", "m-4"),
        (grown(Add(), groups=(Group(name="eu", size=2), Group(name="us", size=2))), "3", "us-1"),
    ],
)
def test_other_numbers_count_the_members_in_order(roster: Roster, members: str, names: str) -> None:
    assert format_operation(roster.resolve(parse_operation(f"kill {members}"))) == f"kill {names}"


def test_a_number_that_is_valid_for_a_link_can_be_written_in_an_undo() -> None:
    roster = grown(Add(), groups=(Group(name="eu", size=2), Group(name="us", size=2)), pool="nomad", clients=1)
    assert format_operation(roster.resolve(parse_operation("cut 3"))) == "cut us-1"
    assert selector_for(["us-1"], roster.names) == ("us-1",)

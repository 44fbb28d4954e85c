"""The rules of `moot why`: facts about a pool, and the problems that they indicate."""

from collections.abc import Mapping, Sequence
from typing import Any, Literal

import pytest
from msgspec.structs import replace

from moot.cli.pool.causes import _after_fault
from moot.cli.pool.diagnoses import (
    BACK_UP_FIRST,
    Facts,
    FailedHealthCheck,
    PortState,
    Problem,
    Process,
    find_problems,
)
from moot.cli.pool.why import _shares_host, _unchecked
from moot.gossip.join_failure import FailureKind, JoinFailure
from moot.http.client.nomad import Member
from moot.http.encoding import timestamp
from moot.http.schema import Contact, Event, EventKind, MemberView
from moot.http.situations import DESCRIPTIONS, Situation
from moot.lab.interpreter.backend import ProcessState
from moot.lab.language.operations import Pause
from moot.lab.world.current_state import EndedFault
from tests.cli.responses import TIME, event, member_view

HOSTS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3", "d": "10.0.0.4"}
OWN_HOST = "192.0.2.7"
CONSUL_VERSIONS = {"vsn": "2", "vsn_min": "2", "vsn_max": "3"}
NO_ANSWER = Contact(state="silent", tried=TIME, answered=None, reason="")
ANSWER = Contact(state="answers", tried=TIME, answered=TIME, reason="")


def facts(events: Sequence[Event] = (), hosts: Mapping[str, str] = HOSTS, ids: str = "1234", **more: Any) -> Facts:
    """The view of `a`. Keywords can be the names of members, with their statuses."""
    members = {
        name: Member(Name=name, Addr=host, Port=4648, Status=more.pop(name, "alive"), Tags={"id": node_id})
        for (name, host), node_id in zip(hosts.items(), ids, strict=False)
    }
    return Facts(observer="a", members=members, events=events, **more)


def with_shared_id(**tags: str) -> Facts:
    """The view of `a`, in which `b` and `c` have the same tag `id`, and all members have these tags."""
    known = facts(ids="1223")
    for row in known.members.values():
        row["Tags"].update(tags)
    return known


def consul_servers(**more: Any) -> Facts:
    """The view of `a` in a cluster that expects three servers."""
    known = facts(ids="123", product="consul", address="x", **more)
    for row in known.members.values():
        row["Tags"].update(CONSUL_VERSIONS, role="consul", port="8300", expect="3")
    return known


def nomad_servers(*expected: int, raft: str | None, regions: str = "", **more: Any) -> Facts:
    """The view of `a`, given each server's `bootstrap_expect`, and the names in the Raft configuration of `a`."""
    addresses = None if raft is None else [f"{HOSTS[name]}:4647" for name in raft]
    known = facts(ids="1234"[: len(expected)], product="nomad", address="x", raft=addresses, **more)
    for row, value, region in zip(known.members.values(), expected, regions or "eeee", strict=False):
        row["Tags"].update(role="nomad", port="4647", build="1", region=region)
        if value:
            row["Tags"]["expect"] = str(value)
        if value == 1:
            row["Tags"]["bootstrap"] = "1"
    return known


def moot_servers(size: int, expected: int, **more: Any) -> Facts:
    """The view of `a` in a pool of moot's own servers."""
    known = facts(ids="1234"[:size], **more)
    for row in known.members.values():
        row["Tags"].update(role="nomad", port="4647", build="1", region="e", expect=str(expected))
    return known


def processes(**states: str) -> dict[str, Process]:
    """The members of a local cluster. Those that are not named are running."""
    return {name: Process(name, ProcessState(states.get(name, "running")), "") for name in HOSTS}


def missing(*names: str) -> dict[str, Member]:
    return {name: Member(Name=name, Addr="", Port=0, Status="failed", Tags={}) for name in names}


def refused(host: str, mismatch: Literal["key", "label"]) -> Event:
    return Event(id="a.1", time=TIME, kind=EventKind.REFUSED, name=host, reason="refused", mismatch=mismatch)


def joined(name):
    found = event("joined", name)
    found.member.address = f"{HOSTS[name]}:4648"
    return found


def view(name: str, udp: Contact, tcp: Contact) -> dict[str, MemberView]:
    return {name: member_view(name, udp=udp, tcp=tcp)}


def refuted(name: str, *accusers: str) -> list[Event]:
    """Suspicions of a member, each of which it refutes."""
    events = []
    for accuser in accusers:
        events += [event("suspected", name, accuser=accuser), event("refuted", name)]
    return events


def at(seconds: float, *events: Event) -> list[Event]:
    return [replace(each, time=timestamp(seconds)) for each in events]


def suspicions_by_b(seconds: float, *, joined: str, after: float) -> list[Event]:
    """`b` suspects `a` and `c`, which refute that, `after` seconds after a member has joined."""
    events = [
        *at(seconds, event("joined", joined)),
        *at(seconds + after, event("refuted", "a", accuser="b"), event("suspected", "c", accuser="b")),
        *at(seconds + after + 1, event("refuted", "c")),
    ]
    return sorted(events, key=lambda each: each.time)


CASES: dict[str, tuple[Facts, list[tuple[str, str, str]]]] = {
    "nothing": (facts(refuted("b", "c")), []),
    "a pool of one": (facts(hosts={"a": "127.0.0.1"}), []),
    "one server of three": (moot_servers(1, 3), [("incomplete", "a", "moot join ADDRESS")]),
    "two servers of four": (moot_servers(2, 4), [("incomplete", "a", "moot join ADDRESS")]),
    "two servers of three, as after a prune": (moot_servers(2, 3), []),
    "one server of three, after two have left": (moot_servers(3, 3, b="left", c="left"), []),
    "a client whose servers have lost their quorum": (
        moot_servers(3, 3, b="failed", c="failed", is_client=True, leader_problem="no leader"),
        [("leaderless", "a", ""), ("failed", "b c", "moot force-leave b c --address http://10.0.0.1:4646")],
    ),
    "the wrong port": (
        facts(
            hosts={"a": "10.0.0.1"},
            join_errors={"x": JoinFailure(FailureKind.WRONG_PORT, "10.0.0.2:4647 is an RPC port")},
        ),
        [("alone", "a", "moot join ADDRESS")],
    ),
    "both sides forced each other to leave": (
        facts(c="left", d="left", processes=processes()),
        [("split", "c d", "moot join 10.0.0.3:4648")],
    ),
    "open ports, which may belong to another pool": (
        facts(b="leaving", c="left", d="failed", ports=dict.fromkeys("bcd", PortState.OPEN)),
        [("port-open", "b c d", "")],
    ),
    "the observer has the address of a member that left, and a live member that of a failed one": (
        facts(
            hosts={**HOSTS, "c": HOSTS["a"], "d": HOSTS["b"]},
            c="left",
            d="failed",
            ports=dict.fromkeys("cd", PortState.OPEN),
        ),
        [("failed", "d", "moot force-leave d")],
    ),
    "a member of the snapshot is missing, and another has just appeared": (
        facts(ids="12", missing=missing("b", "c")),
        [("missing-member", "c", "moot force-leave c")],
    ),
    "the missing servers of the snapshot cost the quorum": (
        facts(ids="1", missing=missing("b", "c"), missing_for_quorum=["b", "c"]),
        [("leaderless", "a", ""), ("missing-member", "b c", "moot force-leave b c")],
    ),
    "the supervisor knows why members of the snapshot are missing": (
        facts(ids="1", missing=missing("b", "c", "d"), processes=processes(c="paused", d="ended")),
        [("paused", "c", ""), ("unlisted", "b", "moot join b"), ("missing-member", "d", "moot force-leave d")],
    ),
    "a client without servers": (
        facts(ids="", unhealthy=FailedHealthCheck("x", "no known servers")),
        [("unhealthy", "x", "")],
    ),
    "members that left, and one whose address has another agent now": (
        facts(
            hosts={**HOSTS, "d": HOSTS["b"]},
            c="left",
            d="left",
            ports={"c": PortState.CLOSED, "d": PortState.OPEN},
        ),
        [],
    ),
    "a member that the local cluster did not start": (
        facts(c="failed", ports={"c": PortState.OPEN}, processes={"a": processes()["a"]}),
        [("port-open", "c", "")],
    ),
    "the supervisor knows which processes run, and moot can change any program there": (
        facts(product="consul", c="failed", d="failed", processes=processes(d="ended")),
        [("cut", "c", "moot join 10.0.0.3:4648"), ("failed", "d", "moot force-leave d")],
    ),
    "processes that cannot answer do not put the blame on the observer": (
        facts(b="failed", unanswered=["c", "d"], processes=processes(b="paused", c="ended", d="ended")),
        [("paused", "b", ""), ("unnoticed", "c d", "")],
    ),
    "a program that lists only live members, of which one has exited": (
        facts(ids="1", pool=[*HOSTS], processes=processes(b="paused", d="ended")),
        [("paused", "b", ""), ("unlisted", "c", "moot join c")],
    ),
    "the members of another pool": (facts(ids="12", pool=["a", "b"], processes=processes(c="paused")), []),
    "a running member stays leaving": (facts(b="leaving", processes=processes()), [("stuck", "b", "")]),
    "no leader, which a force-leave would not bring back": (
        consul_servers(b="failed", c="failed", leader_problem="the agent knows no leader"),
        [("leaderless", "a", "consul operator raft list-peers -http-addr=x -stale")],
    ),
    "a client of Nomad without servers, which could not list their Raft peers either": (
        facts(ids="", product="nomad", leader_problem="the agent's server did not respond"),
        [("leaderless", "a", "")],
    ),
    "a token hides some members, which may be the missing servers": (
        consul_servers(c="left", hidden="the list is filtered"),
        [("partial", "a", "")],
    ),
    "only Raft shows that a token hides members": (
        facts(ids="1", product="consul", hidden=None, raft=["10.0.0.1:8300", "10.0.0.2:8300"]),
        [("partial", "a", "")],
    ),
    "autopilot has removed a server": (
        consul_servers(c="left"),
        [("missing", "c", "consul operator raft list-peers -http-addr=x")],
    ),
    "each server has started its own cluster": (
        nomad_servers(1, 1, 1, raft="a"),
        [("separate-clusters", "a b c", "nomad operator raft list-peers -address=x -stale")],
    ),
    "one of two such servers has a follower": (
        nomad_servers(3, 1, 1, raft="ab"),
        [("separate-clusters", "b c", "nomad operator raft list-peers -address=x -stale")],
    ),
    "each region has one server": (nomad_servers(1, 1, raft="a", regions="eu"), []),
    "servers in bootstrap mode share a cluster, and another has just joined": (
        nomad_servers(1, 1, 3, raft="ab"),
        [],
    ),
    "one of them has a new address": (nomad_servers(1, 1, 1, raft="abd"), []),
    "the observer has just joined them": (nomad_servers(3, 1, 1, raft=""), []),
    "the leader has yet to add the only server in bootstrap mode": (nomad_servers(2, 2, 1, raft="ab"), []),
    "the agent does not list its Raft peers": (nomad_servers(1, 1, raft=None), []),
    "no answers at all": (facts(unanswered=["b", "c", "d"]), [("unheard", "a", "")]),
    "the observer misses its own answer, too": (facts(ids="12", unanswered=["a", "b"]), [("unheard", "a", "")]),
    "a newcomer with a wrong key": (
        facts([refused("x", "key")], ids="1", join_errors={"x": JoinFailure(FailureKind.KEY, "no key")}),
        [("alone", "a", "")],
    ),
    "some answers are missing": (
        facts(unanswered=["b", "c"], view=view("b", NO_ANSWER, ANSWER) | view("c", NO_ANSWER, NO_ANSWER)),
        [("udp", "b", "moot view b"), ("silent", "c", "moot view c")],
    ),
    "an address of another network": (
        facts([event("flapped", "c")], c="failed", view=view("c", NO_ANSWER, NO_ANSWER)),
        [("address", "c", "")],
    ),
    "an address that a local cluster has chosen": (
        facts([event("flapped", "c")], c="failed", view=view("c", NO_ANSWER, NO_ANSWER), processes=processes()),
        [("cut", "c", "moot join 10.0.0.3:4648")],
    ),
    "an address of the machine itself": (facts(hosts={**HOSTS, "b": "127.0.0.1"}), [("address", "b", "")]),
    "two servers with one id": (with_shared_id(role="nomad", port="4647", build="1"), [("id", "b c", "")]),
    "two Consul agents with one id": (with_shared_id(role="node", **CONSUL_VERSIONS), [("id", "b c", "")]),
    "a user's tag with the name id": (with_shared_id(role="web"), []),
    "two agents with one name": (
        facts([event("conflict", "b", other="10.0.0.9:4648")]),
        [("name", "b", "")],
    ),
    "a conflict that ended when the name moved": (facts([event("conflict", "b", other="10.0.0.2:4648")]), []),
    "a conflict that ended when the other agent was renamed": (
        facts([event("conflict", "b", other="10.0.0.3:4648")]),
        [],
    ),
    "three agents with one name, of which the last was renamed": (
        facts([event("conflict", "b", other="10.0.0.9:4648"), event("conflict", "b", other="10.0.0.3:4648")]),
        [("name", "b", "")],
    ),
    "a conflict at the address of a member that has left": (
        facts([event("conflict", "b", other="10.0.0.3:4648")], c="left"),
        [("name", "b", "")],
    ),
    "a conflict that a rename had settled before that member left": (
        facts([event("conflict", "b", other="10.0.0.3:4648"), joined("c")], c="left"),
        [],
    ),
    "a refusal of a member that has since joined": (facts([refused(HOSTS["d"], "key"), joined("d")]), []),
    "a member that has left, and returns with an old key": (
        facts([refused(HOSTS["d"], "key")], d="left", processes=processes()),
        [("key", "d", "moot keys list --show")],
    ),
    "the host has lost the agent's address": (
        facts(unanswered=["b", "c", "d"], lost_address="10.0.0.1"),
        [("lost", "a", "")],
    ),
    "another label": (facts([refused(HOSTS["d"], "label")], d="failed"), [("label", "d", "moot info")]),
    "strangers, which must not be given the label or the key": (
        facts([refused("10.0.0.9", "label"), refused("10.0.0.8", "key")]),
        [("stranger", "10.0.0.9", ""), ("stranger", "10.0.0.8", "")],
    ),
    "another key": (facts([refused(HOSTS["d"], "key")], d="failed"), [("key", "d", "moot keys list --show")]),
    "one accuses others": (
        facts([*refuted("b", *"dddd"), *refuted("c", "d")]),
        [("accusing", "d", "moot why --address http://10.0.0.4:4646")],
    ),
    "all accuse each other": (
        facts([entry for name in "abcd" for entry in refuted(name, *"abcd".replace(name, ""))]),
        [("refuting", name, f"moot events --since 5m --member {name}") for name in "abcd"],
    ),
    "a refuted force-leave has done no harm": (
        facts([event("leaving", "b"), event("staying", "b")]),
        [],
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_facts_lead_to_the_right_problem(name: str) -> None:
    known, expected = CASES[name]
    found = [
        (problem.situation, " ".join(problem.members), problem.command(known)) for problem in find_problems(known)
    ]
    assert found == expected


ACCUSATIONS: dict[str, tuple[list[Event], list[str]]] = {
    "b has merged the list of a member that returned": (suspicions_by_b(10, joined="d", after=0.15), []),
    "the suspicions arrive before the news of the return": (suspicions_by_b(10, joined="d", after=-0.15), []),
    "the observer has merged such a list three times, and so refuted claims without an accuser": (
        [each for seconds in (10, 20, 30) for each in at(seconds, event("joined", "d"), event("refuted", "a"))],
        [],
    ),
    "the observer has refuted such claims while no member returned": (
        [*at(5, event("joined", "d")), *at(10, *[event("refuted", "a")] * 3)],
        ["refuting a"],
    ),
    "the accuser itself has returned": (suspicions_by_b(10, joined="b", after=0.15), ["accusing b"]),
    "the suspect itself keeps returning": (
        [each for seconds in (10, 20, 30) for each in at(seconds, event("joined", "c"), *refuted("c", "b"))],
        ["refuting c"],
    ),
    "b keeps accusing others while d restarts every four seconds": (
        [each for seconds in range(10, 50, 4) for each in suspicions_by_b(seconds, joined="d", after=1)],
        ["accusing b"],
    ),
    "b accuses the same members again after the merge": (
        [*suspicions_by_b(10, joined="d", after=0), *suspicions_by_b(20, joined="d", after=5)],
        ["accusing b"],
    ),
    "the merge by b does not excuse the earlier accusations by d": (
        [*at(5, event("refuted", "a", accuser="d"), *refuted("c", "d")), *suspicions_by_b(10, joined="d", after=0)],
        ["accusing d"],
    ),
}


@pytest.mark.parametrize("name", ACCUSATIONS)
def test_a_suspicion_is_ignored_only_if_a_third_member_joined_at_the_same_time(name: str) -> None:
    events, expected = ACCUSATIONS[name]
    assert [f"{problem.situation} {problem.members[0]}" for problem in find_problems(facts(events))] == expected


def test_every_situation_is_found_by_some_facts() -> None:
    found = {situation for _, expected in CASES.values() for situation, *_ in expected}
    assert found == set(Situation) - {Situation.FORCED}  # only the force-leave itself reports that
    assert set(DESCRIPTIONS) == set(Situation)


@pytest.mark.parametrize(
    ("expected", "raft", "cause"),
    [
        ((3, 3, 5), "", "bootstrap_expect is 3 on a, b, but 5 on c"),
        ((5, 5, 5), "", "bootstrap_expect is 5, but the agent knows 3 servers"),
        ((0, 0), "", "the agent knows no server that sets bootstrap_expect"),
        ((3, 3, 3), "", ""),
        ((3, 3, 0), "", ""),
        ((3, 1), "", ""),
        ((3, 3, 5), "abc", ""),
        ((3, 3, 5), None, ""),
    ],
)
def test_bootstrap_expect_is_named_only_if_it_prevents_the_first_election(
    expected: Sequence[int], raft: str | None, cause: str
) -> None:
    known = nomad_servers(*expected, raft=raft, leader_problem="no leader")
    (problem,) = find_problems(known)
    assert problem.evidence.partition("; ")[2] == cause
    assert ("bootstrap_expect" in problem.advice(known)) == bool(cause)
    assert ("list-peers" in problem.command(known)) != bool(cause)


def test_a_force_leave_goes_to_a_server_if_a_client_was_asked() -> None:
    failed, url = Problem(Situation.FAILED, ["b"], ""), "http://10.0.0.9:5000"
    moot, nomad = (facts(product=product, address=url, url=url, is_client=True) for product in ("moot", "nomad"))
    assert failed.command(moot) == "moot force-leave b --address http://10.0.0.1:5000"
    assert failed.command(nomad) == "nomad server force-leave -address=http://10.0.0.1:5000 b"
    assert "assumes that it uses the same HTTP port" in failed.advice(nomad)
    local = facts(is_client=True, processes={"a": Process("a", ProcessState.RUNNING, "", "http://127.0.0.1:6000")})
    assert failed.command(local) == "moot force-leave b --address http://127.0.0.1:6000"
    assert "assumes" not in failed.advice(local) + failed.advice(facts())


@pytest.mark.parametrize(
    ("client", "server", "address"),
    [
        ("192.0.2.1", "192.0.2.1", "SERVER"),
        ("192.0.2.2", "192.0.2.1", "SERVER"),
        ("[::1]", "::1", "SERVER"),
        ("localhost", "127.0.0.1", "SERVER"),
        ("127.0.0.1", OWN_HOST, "SERVER"),
        (OWN_HOST, "127.0.0.1", "SERVER"),
        ("127.0.0.3", "127.0.0.1", "http://127.0.0.1:7646"),
        ("localhost", "192.0.2.1", "http://192.0.2.1:7646"),
        ("192.0.2.1", OWN_HOST, f"http://{OWN_HOST}:7646"),
    ],
)
def test_a_placeholder_stands_for_a_server_on_the_host_of_the_client(
    client: str, server: str, address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`server` has answered the client. Another server, which is at 192.0.2.2, may share the client's host too."""
    monkeypatch.setattr("moot.cli.pool.why.is_this_host", lambda asked: asked.is_loopback or asked.host == OWN_HOST)
    known = facts(hosts={"a": server, "b": "192.0.2.2"}, url=f"http://{client}:7646", is_client=True)
    known = replace(known, shares_host=_shares_host(known))
    failed = Problem(Situation.FAILED, ["b"], "")
    assert failed.command(known) == f"moot force-leave b --address {address}"
    assert failed.command(replace(known, product="nomad")) == f"nomad server force-leave -address={address} b"
    assert ("replace SERVER with" in failed.advice(known)) == (address == "SERVER")
    assert ("assumes" in failed.advice(known)) == (address != "SERVER")


@pytest.mark.parametrize(
    ("server", "status", "shares_host"),
    [("b", "failed", False), ("b", "left", False), ("b", "alive", True), ("a", "leaving", True)],
)
def test_only_a_live_server_or_the_one_that_answered_can_share_the_host_of_a_client(
    server: str, status: str, shares_host: bool
) -> None:
    known = facts(url=f"http://{HOSTS[server]}:4646", is_client=True)
    known.members[server]["Status"] = status
    assert _shares_host(known) is shares_host


def test_a_failed_join_is_not_named_as_the_reason_for_losing_the_last_peer() -> None:
    refused = JoinFailure(FailureKind.OTHER, "connection refused")
    alone, failed = find_problems(facts(ids="12", b="failed", join_errors={"b": refused}))
    assert (alone.situation, failed.situation) == (Situation.ALONE, Situation.FAILED)
    assert "because" not in DESCRIPTIONS[alone.situation].state


def test_commands_quote_names_and_go_to_the_agent_that_was_asked() -> None:
    failed, accusing = Problem(Situation.FAILED, ["b; reboot", "c"], ""), Problem(Situation.ACCUSING, ["b"], "")
    moot, serf, nomad = (facts(product=product, address="x") for product in ("moot", "serf", "nomad"))
    assert failed.command(moot) == "moot force-leave 'b; reboot' c --address x"
    assert failed.command(serf) == "serf force-leave -rpc-addr=x 'b; reboot'; serf force-leave -rpc-addr=x c"
    assert Problem(Situation.FAILED, ["-prune", "c"], "").command(moot) == ""
    assert Problem(Situation.ID, ["b", "c"], "").command(nomad) == ""
    assert accusing.command(facts(url="https://a.example:8443")) == "moot why --address https://10.0.0.2:8443"
    assert accusing.command(facts(hosts={"b": "fd00::2"})) == "moot why --address 'http://[fd00::2]:4646'"
    local = facts(processes={"b": Process("b", ProcessState.RUNNING, "", "http://127.0.0.1:5000")})
    assert accusing.command(local) == "moot why --address http://127.0.0.1:5000"


@pytest.mark.parametrize("situation", ["alone", "failed", "missing-member", "key", "label", "id"])
def test_advice_that_cannot_be_undone_says_what_to_check_unless_the_supervisor_knows(situation: str) -> None:
    problem = Problem(Situation(situation), ["b"], "")
    assert "First check" in problem.advice(facts())
    assert "First check" not in problem.advice(facts(processes=processes()))


@pytest.mark.parametrize(
    ("seconds_ago", "is_recent", "evidence"),
    [(3.0, True, "no answer; `pause b` ended 3 s ago"), (600.0, False, "no answer")],
)
def test_a_fault_is_named_while_members_recover_from_it(seconds_ago: float, is_recent: bool, evidence: str) -> None:
    problem = Problem(Situation.FAILED, ["b"], "no answer")
    assert _after_fault(problem, EndedFault(Pause(("b",)), seconds_ago, is_recent)).evidence == evidence


@pytest.mark.parametrize(
    ("known", "warning"),
    [
        (nomad_servers(1, 1, raft="a"), "can mix their data"),
        (nomad_servers(3, 3, raft="", leader_problem="no leader"), "can start an empty cluster"),
        (nomad_servers(3, 3, raft="", leader_problem="no leader"), "Do not start a server without data"),
        (
            with_shared_id(role="nomad", port="4647", build="1"),
            "must not return with copied Raft data: prune the copy",
        ),
        (consul_servers(b="left", c="failed", leader_problem="no leader"), "the existing servers"),
    ],
)
def test_advice_about_raft_protects_the_data(known: Facts, warning: str) -> None:
    advice = " ".join(problem.advice(known) for problem in find_problems(known))
    assert warning in advice
    assert "empty data directory" not in advice
    assert "replace" not in advice


def with_tags(tags: Mapping[str, str], **more: Any) -> Facts:
    """The view of `a`, in which `b` has these tags."""
    known = facts(**more)
    known.members["b"]["Tags"].update(tags)
    return known


def test_the_backup_is_both_a_copy_and_a_snapshot_and_stops_no_server() -> None:
    assert "copy its data directory, and also save a snapshot" in BACK_UP_FIRST
    assert "test a restore on an isolated machine" in BACK_UP_FIRST
    assert "stop" not in BACK_UP_FIRST.lower()


def situations_with_backup(known: Facts, *members: str) -> set[Situation]:
    return {each for each in Situation if Problem(each, members, "").advice(known).startswith(BACK_UP_FIRST)}


REAL_SERVERS = {
    "Nomad lists it": ("nomad", {"role": "nomad"}),
    "a client of moot lists Nomad's servers": ("moot", {"role": "nomad", "raft_vsn": "3", "revision": ""}),
    "Consul lists it": ("consul", {"role": "consul"}),
    "moot has joined Consul": ("moot", {"role": "consul", "raft_vsn": "3"}),
    "Serf has joined Consul": ("serf", {"role": "consul", "raft_vsn": "3"}),
}


@pytest.mark.parametrize("name", REAL_SERVERS)
def test_all_advice_about_a_real_server_begins_with_a_backup_except_in_a_local_cluster(name: str) -> None:
    product, tags = REAL_SERVERS[name]
    about_servers = set(Situation) - {Situation.PARTIAL}
    assert situations_with_backup(with_tags(tags, product=product), "c", "b") == about_servers
    assert situations_with_backup(with_tags(tags, product=product, processes=processes()), "c", "b") == set()


@pytest.mark.parametrize(
    ("product", "tags"),
    [
        pytest.param("moot", {"role": "nomad", "raft_vsn": "3"}, id="a server of moot"),
        pytest.param("moot", {"role": "consul"}, id="a role that a user has chosen"),
        pytest.param("consul", {"role": "node"}, id="a client of Consul"),
    ],
)
def test_other_members_need_no_backup_unless_their_servers_have_no_leader(product: str, tags: dict[str, str]) -> None:
    assert situations_with_backup(with_tags(tags, product=product), "b") == {Situation.LEADERLESS}


def test_a_server_outside_a_local_cluster_needs_a_backup_even_if_that_cluster_lists_it() -> None:
    known = with_tags({"role": "consul"}, product="consul", processes={"a": processes()["a"]})
    assert Situation.FAILED in situations_with_backup(known, "b")


def test_a_member_with_only_the_role_of_a_server_does_not_count_as_one() -> None:
    known = consul_servers(c="left")
    other = Member(Name="d", Addr=HOSTS["d"], Port=8301, Status="alive", Tags={"role": "consul"})
    problems = find_problems(replace(known, members={**known.members, "d": other}))
    assert [problem.situation for problem in problems] == [Situation.MISSING]


def test_a_member_that_only_the_snapshot_has_may_be_a_server() -> None:
    beside_consul = with_tags({"role": "consul", "raft_vsn": "3"}, missing=missing("x"))
    assert Situation.MISSING_MEMBER in situations_with_backup(beside_consul, "x")
    assert Situation.MISSING_MEMBER not in situations_with_backup(facts(missing=missing("x")), "x")


def test_a_force_leave_is_advised_only_for_a_member_that_is_gone_for_good() -> None:
    forcing = [each for each in DESCRIPTIONS.values() if "force-leave" in each.command]
    assert {"gone for good" in each.advice for each in forcing} == {True}


def test_a_moot_client_says_that_only_servers_report_details() -> None:
    assert "events, lost packets and keys, which only moot servers report" in _unchecked(facts(product="moot"))


@pytest.mark.parametrize(("product", "has_raft"), [("nomad", True), ("consul", True), ("moot", False)])
def test_replication_is_named_as_not_checked(product: str, has_raft: bool) -> None:
    assert any("/v1/operator/autopilot/health" in line for line in _unchecked(facts(product=product))) == has_raft


def advice_for(known: Facts) -> str:
    (problem,) = find_problems(known)
    return problem.advice(known)


SILENT_B: dict[str, Any] = {"unanswered": ["b"], "view": view("b", NO_ANSWER, NO_ANSWER)}
B_AT_A = {**HOSTS, "b": HOSTS["a"]}
B_AT_C = {**HOSTS, "b": HOSTS["c"]}


@pytest.mark.parametrize(
    ("known", "command"),
    [
        (facts(**SILENT_B), "moot join 10.0.0.2:4648"),
        (facts(unanswered=["b"], view=view("b", NO_ANSWER, ANSWER)), "moot join 10.0.0.2:4648"),
        (facts(**SILENT_B, hosts=B_AT_C, c="left"), "moot join 10.0.0.3:4648"),
        (facts(unanswered=["b", "c", "d"], address="x"), "moot join 10.0.0.2:4648 --address x"),
    ],
)
def test_a_silent_member_may_have_restarted_alone(known: Facts, command: str) -> None:
    assert "restarts without a data directory" in advice_for(known)
    assert f"if b lists only itself, run `{command}`" in advice_for(known)


@pytest.mark.parametrize(
    "known",
    [
        pytest.param(facts(b="failed"), id="it has failed"),
        pytest.param(facts(**SILENT_B, processes=processes()), id="a supervisor has started it"),
        pytest.param(facts(unanswered=["a"], view=view("a", ANSWER, ANSWER)), id="it is the observer"),
    ],
)
def test_other_members_are_not_suspected_of_a_restart(known: Facts) -> None:
    assert "restart" not in advice_for(known)


def test_an_agent_that_receives_no_answers_may_lack_only_udp() -> None:
    assert "firewall admits both UDP and TCP" in advice_for(facts(unanswered=["b", "c", "d"]))


def test_a_single_agent_has_no_problem_but_may_have_forgotten_its_pool() -> None:
    own = view("a", ANSWER, ANSWER)
    single = facts(ids="1", view=own)
    assert find_problems(single) == []
    (line,) = _unchecked(single)
    assert "restarted after a leave or without a data directory, run `moot join ADDRESS`" in line
    assert _unchecked(facts(ids="12", view=own | view("b", ANSWER, ANSWER))) == []
    assert _unchecked(facts(ids="1", view=own, missing=missing("b"))) == []
    assert _unchecked(facts(ids="1", view=own, processes=processes())) == []
    assert "join" not in " ".join(_unchecked(nomad_servers(1, raft="a")))


@pytest.mark.parametrize(
    ("known", "names"),
    [
        (facts(hosts=B_AT_A, **SILENT_B), "a and b"),
        (facts(hosts=B_AT_A, b="failed", ports={"b": PortState.OPEN}), "a and b"),
        (facts(hosts=B_AT_C, unanswered=["b", "c", "d"]), "b and c"),
        (facts(hosts=B_AT_C, b="failed", c="failed"), "b and c"),
        (facts(hosts=B_AT_C, b="failed", c="failed", ports=dict.fromkeys("bc", PortState.OPEN)), "b and c"),
    ],
)
def test_members_that_advertise_the_same_address_are_named(known: Facts, names: str) -> None:
    advice = advice_for(known)
    assert f"{names} advertise the same address, {known.members['b']['Addr']}:4648" in advice
    assert "restart them with --advertise" in advice
    assert "data directory" not in advice


def test_a_member_that_used_to_answer_at_a_shared_address_was_replaced() -> None:
    used_to_answer = Contact(state="silent", tried=TIME, answered=TIME, reason="")
    replaced = facts(hosts=B_AT_C, b="failed", view=view("b", used_to_answer, NO_ANSWER))
    assert advice_for(replaced) == advice_for(facts(b="failed"))


def test_members_on_one_host_do_not_share_an_address_if_their_ports_differ() -> None:
    known = facts(hosts=B_AT_C, b="failed")
    known.members["b"]["Port"] = 5648
    assert advice_for(known) == advice_for(facts(b="failed"))


@pytest.mark.parametrize("name", REAL_SERVERS)
def test_neither_a_restart_nor_a_shared_address_is_a_reason_to_join_real_servers(name: str) -> None:
    product, tags = REAL_SERVERS[name]
    silent = advice_for(with_tags(tags, product=product, **SILENT_B))
    sharing = advice_for(with_tags(tags, product=product, hosts=B_AT_A, b="failed"))
    assert "do not force any to leave" in sharing
    assert "join" not in silent + sharing


def test_servers_without_a_leader_may_share_an_address() -> None:
    known = consul_servers(hosts=B_AT_A, b="failed", leader_problem="no leader")
    assert "a and b advertise the same address" in advice_for(known)


def test_a_client_without_a_leader_is_advised_to_back_up_only_real_servers() -> None:
    known = moot_servers(3, 3, is_client=True, leader_problem="no leader")
    (problem,) = find_problems(known)
    assert BACK_UP_FIRST not in problem.advice(known)
    known.members["b"]["Tags"]["revision"] = "8f9047b2"
    assert problem.advice(known).startswith(BACK_UP_FIRST)

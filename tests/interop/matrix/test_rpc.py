"""The client RPC of moot's agents: what `serf` prints about them, compared with a real agent of the same pool."""

import json
import re

import pytest

from tests.interop.matrix.variants import QUERY_TIMEOUT, ROLES, Variant, run_query
from tests.support.processes import GOSSIP_PORT, start, until

pytestmark = pytest.mark.parametrize("kind", ["serf"])  # so the observer is a moot agent


def normalized(text: str) -> str:
    """Sort the lines and their tags, which Serf prints in any order, and strip trailing spaces."""
    lines = [
        re.sub(r"\S+=\S*,\S+", lambda found: ",".join(sorted(found[0].split(","))), line).rstrip()
        for line in text.split("\n")
    ]
    return "\n".join(sorted(lines))


def same(variant: Variant, *args: str) -> str:
    """The output of a command for moot's agent, which must be the same for serf's agent."""
    output = variant.observer.output(*args)
    assert normalized(output) == normalized(variant.actor.output(*args))
    return output


def listed(variant: Variant, *filters: str) -> set[str]:
    """Names that the command lists with these filters, as text and as JSON."""
    table = [line for line in same(variant, "members", *filters).splitlines() if " 127." in line]
    document = same(variant, "members", "-format=json", *filters)
    members = json.loads(document[document.index("{") :])["members"] or []
    names = {str(member["name"]) for member in members}
    assert {line.split()[0] for line in table} == names
    return names


def test_members_are_listed_as_text_and_as_json(variant: Variant) -> None:
    assert same(variant, "members").count("alive") == 4
    assert same(variant, "members", "-detailed").count("Protocol Version: 5  Available Protocol Range: [2, 5]") == 4
    members = json.loads(same(variant, "members", "-format=json"))["members"]
    expected = [
        {
            "name": name,
            "addr": agent.address,
            "port": GOSSIP_PORT,
            "tags": {"kind": agent.kind, "n": name[1], "role": ROLES[name[1]]},
            "status": "alive",
            "protocol": {"min": 2, "max": 5, "version": 5},
        }
        for name, agent in sorted(variant.pool.agents.items())
    ]
    assert sorted(members, key=lambda member: str(member["name"])) == expected


def test_members_are_filtered_by_status_name_tag_and_role(variant: Variant) -> None:
    assert listed(variant, "-status=alive") == set(variant.pool.agents)
    assert listed(variant, "-status=failed|left") == set()
    assert listed(variant, "-status=al") == set()
    assert listed(variant, "-name=m0") == {"m0"}
    assert listed(variant, "-name=[ms]1") == {"m1", "s1"}
    assert listed(variant, "-name=m") == set()
    assert listed(variant, "-tag=kind=moot") == {"m0", "m1"}
    assert listed(variant, "-tag=kind=.*", "-tag", "n=0") == {"m0", "s0"}
    assert listed(variant, "-tag=none=.+") == set()
    assert listed(variant, "-role=d.") == {"m1", "s1"}


def test_acks_and_responses_are_printed(variant: Variant) -> None:
    expected = [
        "Query 'ask' dispatched",
        f"Ack from '{variant.actor.name}'",
        f"Response from '{variant.actor.name}': {variant.actor.name} heard x",
        "Total Acks: 1",
        "Total Responses: 1",
    ]
    args = ("query", QUERY_TIMEOUT, f"-node={variant.actor.name}", "ask", "x")
    until(lambda: variant.observer.output(*args).splitlines() == expected, "the response is printed")


def test_an_agent_reports_its_statistics(variant: Variant, encryption: list[str]) -> None:
    moot_info, serf_info = (
        json.loads(agent.output("info", "-format=json")) for agent in (variant.observer, variant.actor)
    )
    assert {section: set(facts) for section, facts in serf_info.items()}.items() <= {
        section: set(facts) for section, facts in moot_info.items()
    }.items()
    assert moot_info["agent"] == {"name": variant.observer.name}
    encrypted = "true" if encryption else "false"
    assert moot_info["serf"].items() >= {"members": "4", "failed": "0", "encrypted": encrypted}.items()
    assert moot_info["tags"] == variant.observer.listing()[variant.observer.name]["tags"]


def test_an_agent_reaches_all_members(variant: Variant) -> None:
    def reached() -> bool:
        done = variant.observer.serf("reachability", "-verbose")
        assert "Total members: 4, live members: 4\n" in done.stdout
        acks = [line for line in done.stdout.splitlines() if line.startswith("\tAck from ")]
        assert set(acks) <= {f"\tAck from '{name}'" for name in variant.pool.agents}
        return "Successfully contacted all live nodes\n" in done.stdout and (done.returncode, len(acks)) == (0, 4)

    until(reached, "all are reached")


def test_an_agent_streams_its_log_and_events(variant: Variant) -> None:
    output = variant.pool.folder / "monitor"
    variant.actor.output("event", "-coalesce=false", "past", "before the monitor")
    variant.all_receive("past", "before the monitor")

    def shows(*texts: str) -> bool:
        return all(text in output.read_text() for text in texts)

    monitor = start(["serf", "monitor", f"-rpc-addr={variant.observer.rpc}", "-log-level=debug"], output)
    try:
        until(lambda: shows("user event: name=past"), "the log so far is printed")
        variant.actor.output("event", "-coalesce=false", "seen", "for the monitor")
        payload = ", ".join(f"0x{byte:x}" for byte in b"for the monitor")
        until(lambda: shows('Name: "seen"', f"Payload: []byte{{{payload}}}"), "the event is printed")
        until(lambda: shows("user event: name=seen"), "the log continues")

        def question_is_printed() -> bool:
            run_query(variant.actor, "question")
            return shows('Name: "question"', 'Event: "query"')

        until(question_is_printed, "the query is printed")
    finally:
        monitor.kill()
        monitor.wait(10)

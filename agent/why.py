"""Finds out what is wrong with a pool, from what one agent knows about it."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field
from shlex import quote
from typing import Any, Final

from moot.gossip.record import frozen
from moot.gossip.text import address_of, join_hint
from moot.http.situations import situations

Row = Mapping[str, Any]
ANSWERS: Final = "answers"
REFUTED_OFTEN: Final = 3
"""How many refutations of one member are a problem, within the time of the events."""
SHOWN_MAX: Final = 3


@frozen(kw_only=True)
class Facts:
    """What is known about a pool. Agents of Nomad and Serf give only the members."""

    observer: str
    """The member that was asked."""
    members: Mapping[str, Row]
    """By name, as /v1/agent/members has them."""
    ports: Mapping[str, str] = field(default_factory=dict)
    """By the name of a member that failed or left: what its gossip port does, such as `answers`."""
    view: Mapping[str, Row] = field(default_factory=dict)
    """By name, as /v1/moot/view has them."""
    unanswered: Collection[str] = ()
    """Alive members that did not answer a query of the observer."""
    events: Sequence[Row] = ()
    """The events of the last minutes."""
    join_errors: Mapping[str, str] = field(default_factory=dict)
    """By address, of the last attempt to find a pool."""

    def named(self, status: str) -> list[str]:
        """The names of the other members with this status."""
        return [name for name, it in self.members.items() if it["Status"] == status and name != self.observer]


@frozen
class Finding:
    """A problem of some members, by its key in the file of situations. It affects `others`, too."""

    situation: str
    members: Sequence[str]
    evidence: str
    others: Sequence[str] = ()

    def command(self, known: Mapping[str, Row]) -> str:
        """A command that helps or shows more; may be empty."""
        first = known.get(self.members[0])
        place = {"host": first["Addr"], "address": address_of(first)} if first else {}
        return situations()[self.situation]["run"].format(names=" ".join(map(quote, self.members)), **place)


def findings(facts: Facts) -> list[Finding]:
    """All problems."""
    causes = [*_lonely(facts), *_misplaced(facts), *_refused(facts)]
    known = {name for found in causes for name in found.members}
    effects = [*_silent(facts, known), *_gone(facts, known)]
    return [*causes, *(found for found in effects if found.members), *_identities(facts), *_accusations(facts)]


def _lonely(facts: Facts) -> Iterator[Finding]:
    """An agent that could not join a pool."""
    if facts.join_errors and not facts.named("alive"):
        reasons = [". Hint: ".join(filter(None, (it, join_hint(it)))) for it in facts.join_errors.values()]
        yield Finding("alone", [facts.observer], "; ".join(reasons))


def _misplaced(facts: Facts) -> Iterator[Finding]:
    """Members at addresses that others cannot reach."""
    hosts = {name: it["Addr"] for name, it in facts.members.items() if it["Status"] != "left"}
    local = [name for name, host in hosts.items() if host.startswith("127.") or host == "::1"]
    heard = {it["member"]["name"] for it in facts.events if it["kind"] in ("refuted", "flapped")}
    for name, host in hosts.items():
        if host in ("0.0.0.0", "::") or (name in local and len(local) < len(hosts)):
            yield Finding("address", [name], f"its address is {host}")
        elif name in heard and name in facts.view:
            contacts = [facts.view[name][way] for way in ("udp", "tcp")]
            if all(it["state"] == "silent" and not it["answered"] for it in contacts):
                yield Finding("address", [name], f"it sends messages, but never answered at {host}")


def _refused(facts: Facts) -> Iterator[Finding]:
    """Agents whose messages are refused, by name if they are failed members, else by host."""
    for host, reason in {it["name"]: it["reason"] for it in facts.events if it["kind"] == "refused"}.items():
        names = [name for name in facts.named("failed") if facts.members[name]["Addr"] == host]
        yield Finding("label" if "label" in reason else "key", names or [host], reason)


def _silent(facts: Facts, known: Collection[str]) -> Iterator[Finding]:
    """Alive members that do not answer."""
    alive = facts.named("alive")
    if len(alive) > 1 and set(alive) <= set(facts.unanswered):
        yield Finding("unheard", [facts.observer], f"none of {len(alive)} alive members answered a query", alive)
        return
    groups: dict[str, list[str]] = {"udp": [], "silent": []}
    for name in facts.unanswered:
        if name in facts.view and name not in known:
            states = [facts.view[name][way]["state"] for way in ("udp", "tcp")]
            groups["udp" if states == ["silent", "answers"] else "silent"].append(name)
    for situation, names in groups.items():
        yield Finding(situation, names, f"no answer to a query of {facts.observer}")


def _gone(facts: Facts, known: Collection[str]) -> Iterator[Finding]:
    """Members that failed or left, and whether they still run."""
    places = {name: address_of(member) for name, member in facts.members.items()}
    in_use = {places[name] for name in facts.named("alive")}
    running = {name for name, state in facts.ports.items() if state == ANSWERS and places[name] not in in_use}
    failed = set(facts.named("failed")).difference(known)
    groups = {"split": running.intersection(facts.named("left")), "cut": failed & running, "failed": failed - running}
    for situation, members in groups.items():
        names = [name for name in facts.members if name in members]
        yield Finding(situation, names, some([f"{places[name]} {facts.ports.get(name, '')}" for name in names]))


def _identities(facts: Facts) -> Iterator[Finding]:
    """Names and ids that two agents use."""
    ids = defaultdict(list)
    for name in (facts.observer, *facts.named("alive")):
        ids[(facts.members[name]["Tags"] or {}).get("id")].append(name)
    for node_id, names in ids.items():
        if node_id and len(names) > 1:
            yield Finding("id", names, f"node id {node_id}")
    for name, other in {it["member"]["name"]: it["other"] for it in facts.events if it["kind"] == "conflict"}.items():
        yield Finding("name", [name], f"the other agent is at {other}")


def _accusations(facts: Facts) -> Iterator[Finding]:
    """Members that were wrongly accused, and those that accused them."""
    kinds: dict[str, list[str]] = defaultdict(list)
    accusers: dict[str, set[str]] = defaultdict(set)
    alive = sorted({facts.observer, *facts.named("alive")})
    for event in facts.events:
        if "member" in event:
            kinds[event["member"]["name"]].append(event["kind"])
            accusers[event["member"]["name"]].update(filter(None, [event.get("accuser")]))
    refuted = [name for name in alive if "refuted" in kinds[name]]
    explained = set()
    for accuser in (*alive, *(name for name, state in facts.ports.items() if state == ANSWERS)):
        accused = [name for name in refuted if accusers[name] == {accuser}]  # by no other member
        if len(accused) > 1:
            yield Finding("accusing", [accuser], f"refuted by {some(accused)}", accused)
            explained.update(accused)
    for name in refuted:
        times = kinds[name].count("refuted")
        if times >= REFUTED_OFTEN and name not in explained:
            by = some(sorted(accusers[name])) or "others"
            yield Finding("refuting", [name], f"refuted {times} times, accused by {by}")
    for name in alive:
        if "staying" in kinds[name]:
            yield Finding("forced", [name], "it was leaving, and is alive again")


def some(words: Sequence[str]) -> str:
    """The first names or addresses, and how many more there are."""
    more = [f"{len(words) - SHOWN_MAX} more"] if len(words) > SHOWN_MAX else []
    return ", ".join([*words[:SHOWN_MAX], *more])

"""Sent queries: their contents, replies and deadlines, and the reports of key operations."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from moot.gossip.address import Address
from moot.gossip.config import LAN, SerfConfig
from moot.gossip.errors import CommandError
from moot.gossip.messages.serf import (
    QUERY_ACK,
    RESPONSE_ACK,
    KeyOperation,
    KeyRequest,
    KeyResponse,
    NodeFilter,
    Query,
    QueryParams,
    QueryResponse,
    TagFilter,
)
from moot.gossip.messages.swim import Suspect, User
from moot.gossip.serf.events import KeyReport, KeysDone, QueryAcked, QueryAnswered, QueryDone, QueryReceived
from moot.gossip.serf.members import MemberStatus, encode_tags
from moot.gossip.serf.sent_queries import OPEN_MAX, UNKNOWN_SENDERS_MAX, USER_QUERIES_MAX
from moot.gossip.swim.effects import TIMER_MAX, Timer
from moot.gossip.wire.serf_codec import decode_filter, encode_serf
from tests.support.serf import SERF_TIMERS, SerfDriver
from tests.support.swim import address, alive


def send(node: SerfDriver, params: QueryParams) -> Query:
    return node.serf.sent_queries.send(node.now, params)[1]


def reply(node: SerfDriver, query: Query, sender: str, flags: int = 0, payload: bytes = b"") -> bool:
    """A member acknowledges or answers a query. Returns whether this ends the query."""
    node.receive_serf(QueryResponse(query.ltime, query.id, sender, flags, payload))
    return bool(node.take(QueryDone))


def test_a_query_has_the_contents_of_the_question(node: SerfDriver) -> None:
    query = send(
        node,
        QueryParams("load", b"1m", nodes=("me", "b"), tags={"role": "web"}, ack=True, relay_factor=2, timeout=1.5),
    )
    assert (query.ltime, query.name, query.payload) == (1, "load", b"1m")
    assert (query.source, query.source_node) == (address(1), "me")
    assert (query.flags, query.relay_factor, query.timeout_ns) == (QUERY_ACK, 2, 1_500_000_000)
    assert [decode_filter(encoded) for encoded in query.filters] == [
        NodeFilter(["me", "b"]),
        TagFilter("role", "web"),
    ]
    others = [send(node, QueryParams("load", relay_factor=255)) for _ in range(20)]
    assert {other.flags for other in others} == {0}
    assert len({other.id for other in others}) > 10
    assert max(other.id for other in others) < 2**31
    assert query in node.gossip()
    assert node.clock("query") == 22


@pytest.mark.parametrize(("others", "seconds"), [(8, 3.2), (9, 6.4), (99, 9.6)])
def test_the_default_timeout_grows_with_the_pool(others: int, seconds: float) -> None:
    node = SerfDriver(*(f"m{number}" for number in range(others)))
    node.in_status("not counted", MemberStatus.FAILED)
    assert send(node, QueryParams("load")).timeout_ns == pytest.approx(seconds * 1e9)


def test_the_sender_receives_its_own_query_too(node: SerfDriver) -> None:
    query = send(node, QueryParams("load", ack=True))
    send(node, QueryParams("_serf_ping", ack=True))
    assert [event.query for event in node.take(QueryReceived)] == [query]
    node.run(0.0)
    assert [event.sender for event in node.take(QueryAcked)] == ["me"] * 2
    assert node.packets == [], "behind NAT, a member may be unable to reach its own address"


def test_replies_are_reported_once_per_member() -> None:
    node = SerfDriver("b", "c")
    ticket, query = node.serf.sent_queries.send(0.0, QueryParams("load", ack=True))
    for _ in range(2):
        reply(node, query, "b", RESPONSE_ACK)
        reply(node, query, "b", payload=b"low")
        reply(node, query, "c", payload=b"high")
    assert node.take(QueryAcked) == [QueryAcked(ticket, "b")]
    assert node.take(QueryAnswered) == [QueryAnswered(ticket, "b", b"low"), QueryAnswered(ticket, "c", b"high")]
    node.receive_serf(QueryResponse(query.ltime, query.id ^ 1, "me"), QueryResponse(query.ltime + 1, query.id, "me"))
    node.run(3.3, *SERF_TIMERS)
    assert node.take(QueryDone) == [QueryDone(ticket)]
    reply(node, query, "me")
    assert node.take(QueryAnswered) == []
    assert node.serf.counters.refused["query-response"] == 3


@pytest.mark.parametrize(
    ("params", "names"),
    [
        (QueryParams("load", ack=True), ("me", "b", "c")),
        (QueryParams("load"), ("me", "b", "c")),
        (QueryParams("_serf_ping", ack=True), ("me", "b", "c")),
        (QueryParams("load", nodes=("b", "c", "unknown")), ("b", "c")),
        (QueryParams("load", tags={"zone": "^$", "role": "^w"}), ("me", "b")),
        (QueryParams("load", nodes=("b", "c"), tags={"role": "b$", "zone": "^$"}), ("b", "c")),
        (QueryParams("load", nodes=("b", "c"), tags={"role": "^web$"}, ack=True), ("b",)),
    ],
)
def test_a_query_ends_when_all_matching_members_have_replied(params: QueryParams, names: tuple[str, ...]) -> None:
    node = SerfDriver(tags={"role": "web"})
    node.receive(alive("b", meta=encode_tags({"role": "web"})), alive("c", meta=encode_tags({"role": "db"})))
    query = send(node, params)
    kinds = [RESPONSE_ACK] * params.ack + [0] * (params.name == "load")
    replies = [(name, flags) for name in names for flags in kinds]
    assert [reply(node, query, name, flags) for name, flags in replies] == [False] * (len(replies) - 1) + [True]


def test_a_query_does_not_wait_for_members_that_are_gone() -> None:
    node = SerfDriver("b", "c")
    node.in_status("left", MemberStatus.LEFT)
    send(node, QueryParams("other", nodes=("c", "left")))
    query = send(node, QueryParams("load", nodes=("b", "c"), ack=True))
    assert not reply(node, query, "b", RESPONSE_ACK)
    assert not reply(node, query, "b")
    node.dies("c")
    assert len(node.take(QueryDone)) == 2


@pytest.mark.parametrize("params", [QueryParams("load", nodes=("c",)), QueryParams("load", tags={"role": "["})])
def test_a_query_that_matches_no_member_ends_immediately(node: SerfDriver, params: QueryParams) -> None:
    node.in_status("c", MemberStatus.FAILED)
    send(node, params)
    assert node.take(QueryDone) == []
    node.run(0.0, *SERF_TIMERS)
    assert len(node.take(QueryDone)) == 1


def test_a_query_ends_at_its_deadline_if_it_takes_long_to_find_the_matching_members(node: SerfDriver) -> None:
    for number in range(40):
        node.receive(alive(f"m{number}", meta=encode_tags({"role": str(number) + "a" * 400})))
    query = send(node, QueryParams("load", tags={"role": "(?:(?:a?){10}){99}b$"}))
    assert not any(reply(node, query, f"m{number}") for number in range(40))
    node.run(query.timeout_ns / 1e9 - 0.1, *SERF_TIMERS)
    assert node.take(QueryDone) == []
    node.run(0.2)
    assert len(node.take(QueryDone)) == 1


def test_unknown_names_send_a_limited_number_of_responses() -> None:
    node = SerfDriver("b")
    query = send(node, QueryParams("load"))
    for number in range(2 * UNKNOWN_SENDERS_MAX):
        reply(node, query, f"invented-{number}")
    reply(node, query, "b")
    senders = [event.sender for event in node.take(QueryAnswered)]
    assert (len(senders), senders[-1]) == (UNKNOWN_SENDERS_MAX + 1, "b")
    assert node.serf.counters.refused["query-response"] == UNKNOWN_SENDERS_MAX


@pytest.mark.parametrize(
    ("params", "error"),
    [
        (QueryParams("load", bytes(1000)), "query exceeds limit of 1024 bytes"),
        (QueryParams("_serf_install-key"), "Queries cannot contain the '_serf_' prefix"),
        (QueryParams("_serf_ping", b"x"), "Queries cannot contain the '_serf_' prefix"),
        (QueryParams("load", relay_factor=256), "relay factor must be from 0 to 255"),
        (QueryParams("load", timeout=-1), "query timeout must be from 0 to 24 hours"),
        (QueryParams("load", timeout=float("nan")), "query timeout must be from 0 to 24 hours"),
    ],
)
def test_invalid_queries_are_refused(node: SerfDriver, params: QueryParams, error: str) -> None:
    with pytest.raises(CommandError) as caught:
        send(node, params)
    assert str(caught.value) == error
    assert node.gossip() == []


def test_a_query_of_exactly_the_limit_can_be_sent() -> None:
    node = SerfDriver(config=SerfConfig(query_size_max=1000))
    room = 800 + 1000 - len(encode_serf(send(node, QueryParams("load", bytes(800)))))
    send(node, QueryParams("load", bytes(room)))
    with pytest.raises(CommandError, match="exceeds"):
        send(node, QueryParams("load", bytes(room + 1)))


def test_a_limited_number_of_queries_can_be_open(node: SerfDriver) -> None:
    for _ in range(USER_QUERIES_MAX):
        send(node, QueryParams("load", timeout=1.0))
    with pytest.raises(CommandError, match=f"{USER_QUERIES_MAX} queries are already open"):
        send(node, QueryParams("load"))
    for _ in range(OPEN_MAX - USER_QUERIES_MAX):  # the rest is reserved for the agent
        node.serf.sent_queries.key_operation(0.0, KeyOperation.LIST)
    with pytest.raises(CommandError, match=f"{OPEN_MAX} queries are already open"):
        node.serf.sent_queries.key_operation(0.0, KeyOperation.LIST)
    node.run(1.1, *SERF_TIMERS)
    send(node, QueryParams("load"))


def test_abandoned_queries_make_room_and_leave_no_timers(node: SerfDriver) -> None:
    node.timers.clear()
    ticket, kept = node.serf.sent_queries.send(0.0, QueryParams("load", timeout=3600.0))
    for _ in range(OPEN_MAX):
        abandoned, query = node.serf.sent_queries.send(0.0, QueryParams("load", timeout=24 * 3600.0))
        node.serf.sent_queries.abandon(abandoned)
        node.serf.sent_queries.abandon(abandoned)
    assert not reply(node, query, "b")
    assert not reply(node, kept, "b")
    assert len(node.take(QueryAnswered)) == 1
    node.run(TIMER_MAX, Timer.SERF_DELAY)
    assert len(node.timers) == 1
    node.run(3600.0 - TIMER_MAX - 1)
    assert node.take(QueryDone) == []
    node.run(1.0)
    assert node.take(QueryDone) == [QueryDone(ticket)]


# key operations

SUCCESS = encode_serf(KeyResponse(True))


def key_report(answers: Mapping[str, bytes], wait: float = 0.0) -> KeyReport:
    """Install a key on `me`, `b`, `c` and the suspected `d`. The member `new` joins after the query was sent."""
    node = SerfDriver("c", "b", "d", "failed")
    node.receive(Suspect(1, "d", "b"))
    node.dies("failed")
    ticket = node.serf.sent_queries.key_operation(0.0, KeyOperation.INSTALL, bytes(16))
    (query,) = [body for body in node.gossip() if isinstance(body, Query)]
    assert (query.name, query.payload) == ("_serf_install-key", encode_serf(KeyRequest(bytes(16))))
    reply(node, query, "c", RESPONSE_ACK)  # is not an answer
    node.alive("new")
    for sender, payload in answers.items():
        reply(node, query, sender, payload=payload)
    node.run(wait, *SERF_TIMERS)
    (done,) = node.take(KeysDone)
    node.run(10.0)
    assert (done.ticket, node.take(KeysDone)) == (ticket, [])
    return done.report


def test_a_key_operation_ends_when_all_live_members_have_answered() -> None:
    answers = dict.fromkeys(("me", "b", "c", "d"), KeyResponse(True, "", [], ""))
    assert key_report(dict.fromkeys((*answers, "late"), SUCCESS)) == KeyReport(
        KeyOperation.INSTALL, 4, answers, (), ""
    )


def test_members_without_an_answer_are_named_even_if_a_new_member_has_answered() -> None:
    report = key_report({"b": SUCCESS, "new": SUCCESS}, wait=10.0)
    assert (report.asked, set(report.answers), report.silent) == (4, {"b", "new"}, ("c", "d", "me"))
    assert report.error == "1/4 nodes reported success"


def test_refusals_and_invalid_answers_are_failures() -> None:
    report = key_report({"me": SUCCESS, "b": encode_serf(KeyResponse(False, "no")), "c": b"junk", "d": b"\x07\x80"})
    assert report.error == "3/4 nodes reported failure"
    assert [report.answers[name].text for name in "bcd"] == ["no", "invalid response", "invalid response"]


@pytest.mark.parametrize("operation", list(KeyOperation))
def test_a_removed_member_whose_host_answers_for_the_first_time_gets_no_new_key(operation: KeyOperation) -> None:
    node = SerfDriver(swim_config=replace(LAN, validate_addresses=True))
    elsewhere = Address(bytes((10, 0, 0, 9)), 80)
    node.receive(alive("b", at=elsewhere))
    node.leave_intent("b", 5)
    node.serf.sent_queries.key_operation(node.now, operation, bytes(32))
    node.serf.swim.gossip.validation.mark_valid(node.now, elsewhere)
    is_sent = any(to == elsewhere and isinstance(user.body, Query) for to, user in node.sent(User))
    assert is_sent is (operation in (KeyOperation.LIST, KeyOperation.REMOVE))

"""Received queries: filters, responses, relays, and the answers to other agents."""

import dataclasses
from base64 import b64encode
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from moot.gossip.address import Address
from moot.gossip.config import LAN, SerfConfig
from moot.gossip.errors import CommandError
from moot.gossip.messages.serf import (
    QUERY_ACK,
    QUERY_NO_BROADCAST,
    RESPONSE_ACK,
    ConflictMember,
    ConflictResponse,
    Filter,
    KeyRequest,
    KeyResponse,
    NodeFilter,
    Query,
    QueryResponse,
    Relay,
    TagFilter,
)
from moot.gossip.messages.swim import Ack, Ping, User
from moot.gossip.serf.events import QueryReceived
from moot.gossip.serf.key_changes import KEY_CHANGES_BURST, KEY_CHANGES_RATE
from moot.gossip.serf.members import MemberStatus, encode_tags
from moot.gossip.serf.received_queries import (
    CONFLICT_DELAY,
    FILTERS_MAX,
    PENDING_MAX,
)
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.serf_codec import decode_serf, encode_filter, encode_serf
from tests.support.serf import ORIGIN, SERF_TIMERS, Responder, SerfDriver, push_pull
from tests.support.swim import Sent, address, alive


def query(
    ltime: int = 3,
    number: int = 1,
    *,
    filters: Sequence[bytes] = (),
    flags: int = QUERY_ACK,
    relay_factor: int = 0,
    name: str = "uptime",
    payload: bytes = b"",
    timeout: float = 3.2,
) -> Query:
    return Query(ltime, number, ORIGIN, "origin", filters, flags, relay_factor, int(timeout * 1e9), name, payload)


def responses(node: SerfDriver) -> list[object]:
    """The messages that went to the sender of the queries."""
    return [user.body for to, user in node.sent(User) if to == ORIGIN]


def relays(node: SerfDriver) -> list[Relay]:
    return [user.body for _, user in node.sent(User) if isinstance(user.body, Relay)]


def respond(node: SerfDriver, received: Query, payload: bytes = b"") -> None:
    node.serf.received_queries.respond(node.now, received, payload)


def received(node: SerfDriver) -> list[Query]:
    """The queries that the program has received since the last call."""
    return [event.query for event in node.take(QueryReceived)]


# delivery


def test_a_query_is_delivered_once_and_gossiped(node: SerfDriver) -> None:
    node.receive_serf(query(3, 1), query(3, 1), query(3, 2), query(4, 1))
    assert [(message.ltime, message.id) for message in received(node)] == [(3, 1), (3, 2), (4, 1)]
    assert len(node.gossip()) == 3
    assert node.clock("query") == 5
    node.gossip_all()
    node.receive_serf(query(5, flags=QUERY_NO_BROADCAST))
    assert node.gossip() == []
    node.receive_serf(query(6, name="_serf_ping"), query(7, filters=[encode_filter(NodeFilter(("b",)))]))
    assert len(node.gossip()) == 2
    assert len(received(node)) == 1


def matches(node: SerfDriver, *filters: Filter | bytes) -> bool:
    """Whether a query with these filters is delivered, and so acknowledged."""
    encoded = [item if isinstance(item, bytes) else encode_filter(item) for item in filters]
    node.packets.clear()
    node.receive_serf(query(node.clock("query") + 1, filters=encoded))
    is_delivered = bool(received(node))
    assert bool(responses(node)) is is_delivered
    return is_delivered


@pytest.mark.parametrize(
    ("filters", "expected", "is_invalid"),
    [
        ((NodeFilter(()),), False, False),
        ((NodeFilter(("me",)), TagFilter("role", "web")), True, False),
        ((b"",), False, True),
        ((b"\x00\x99",), False, True),
        ((NodeFilter(("me",)),) * FILTERS_MAX, True, False),
        ((NodeFilter(("me",)),) * (FILTERS_MAX + 1), False, True),
    ],
)
def test_a_query_is_delivered_if_all_filters_match(
    filters: tuple[Filter | bytes, ...], expected: bool, is_invalid: bool
) -> None:
    """tests/gossip/golden/test_serf_traces.py has the common cases."""
    node = Responder(tags={"role": "db"})
    node.serf.set_tags(0.0, {"role": "web"})
    assert matches(node, *filters) is expected
    assert node.serf.counters.refused["query-filter"] == is_invalid


@pytest.mark.parametrize("expression", ["^(?:.?.?.?.?){60}$", "(?:(?:a?){10}){99}b*$", r"\pL{20}"])
def test_expensive_expressions_are_evaluated_at_a_limited_rate(expression: str) -> None:
    node = Responder(tags={"role": "a" * 200})
    expensive, cheap = (encode_filter(TagFilter("role", expr)) for expr in (expression, "^a"))
    node.receive_serf(*(query(3, number, filters=[expensive] * 9) for number in range(100)))
    assert len(received(node)) < 5
    assert node.serf.counters.refused["query-effort"] >= 80
    node.now = 0.1
    node.receive_serf(*(query(4, number, filters=[cheap]) for number in range(100)))
    assert len(received(node)) == 100


def test_the_most_expensive_expression_is_evaluated_occasionally() -> None:
    node = Responder(tags={"role": "a" * 480})
    for now in (0.0, 0.2):
        node.now = now
        delivered = sum(matches(node, TagFilter("role", "(?:.?.?.?.?){60}")) for _ in range(20))
        assert 0 < delivered < 5
        assert node.serf.counters.refused.pop("query-effort") == 20 - delivered
        assert matches(node, TagFilter("role", "a$"))


# responses


def test_the_sender_receives_an_ack_if_it_wants_one_and_one_response() -> None:
    node = Responder()
    node.now = 10.0
    node.sync(push_pull(query_ltime=50))
    node.receive_serf(query(3, 7))
    assert responses(node) == [QueryResponse(3, 7, "me", RESPONSE_ACK)]
    node.packets.clear()
    node.receive_serf(query(4, 7, flags=0))
    (first, second) = node.take(QueryReceived)
    assert second.deadline == pytest.approx(13.2)
    node.now = 13.2
    respond(node, second.query, b"up")
    assert responses(node) == [QueryResponse(4, 7, "me", 0, b"up")]
    with pytest.raises(CommandError, match=r"^response already sent$"):
        respond(node, second.query, b"up")
    node.now = 13.3
    for late in (first.query, query(9)):
        with pytest.raises(CommandError, match=r"^response is past the deadline$"):
            respond(node, late)


def test_a_response_has_a_limited_size_and_a_shorter_one_may_follow() -> None:
    node = Responder(config=SerfConfig(query_size_max=500))
    node.receive_serf(query(flags=0))
    (question,) = received(node)
    room = 900 + 1024 - len(encode_serf(QueryResponse(3, 1, "me", 0, bytes(900))))
    with pytest.raises(CommandError, match=r"^response exceeds limit of 1024 bytes$"):
        respond(node, question, bytes(room + 1))
    respond(node, question, bytes(room))
    assert len(responses(node)) == 1


def test_nothing_is_sent_to_an_address_at_which_no_member_is_known(node: SerfDriver) -> None:
    node.receive(alive("origin"))
    node.receive_serf(query(relay_factor=1), Relay(ORIGIN, "origin", b"\x05x"), Relay(ORIGIN, "unknown", b"\x05x"))
    with pytest.raises(CommandError, match="does not belong to a known member"):
        respond(node, received(node)[0])
    assert node.packets == []


def test_replies_and_relays_are_sent_at_a_limited_rate() -> None:
    node = Responder(config=SerfConfig(reply_rate=10, reply_burst=20))
    node.timers.clear()
    for after, total in ((0.0, 20), (1.0, 30), (100.0, 50)):
        node.run(after)
        ltime = node.clock("query")
        node.receive_serf(*(query(ltime, number) for number in range(200)))
        assert len(responses(node)) == total
    assert node.serf.counters.replies_withheld == 550
    node.run(100.0)
    node.packets.clear()
    node.receive_serf(*[Relay(ORIGIN, "origin", b"\x05x")] * 50)
    assert len(node.packets) == 20
    node = Responder(config=SerfConfig(reply_rate=1, reply_burst=3))
    node.alive("b", "c", "d", "e", "f")
    node.receive_serf(query(relay_factor=5))
    assert (len(node.sent(User)), len(relays(node)), node.serf.counters.replies_withheld) == (3, 2, 1)


def test_the_program_can_respond_to_a_limited_number_of_queries() -> None:
    node = Responder(config=SerfConfig(reply_burst=100_000))
    node.receive_serf(query(3, 0, flags=0, timeout=60.0))
    node.receive_serf(*(query(4, number, flags=0, timeout=1.0) for number in range(1, PENDING_MAX)))
    first = received(node)[0]
    node.timers.clear()
    node.run(2.0)
    node.receive_serf(query(5, 1, flags=0))  # replaces those whose deadline has passed
    respond(node, first)
    node = Responder(config=SerfConfig(reply_burst=100_000))
    node.receive_serf(*(query(4, number, flags=0) for number in range(PENDING_MAX + 1)))
    oldest, *others = received(node)
    with pytest.raises(CommandError, match="past the deadline"):
        respond(node, oldest)
    respond(node, others[0])
    node.receive_serf(query(5, flags=0))  # replaces the one that has its response
    respond(node, others[1])


# relays


def test_replies_are_also_sent_through_live_members_that_support_it() -> None:
    node = Responder()
    node.alive("b", "c", "d")
    node.dies("c")
    node.in_status("e", MemberStatus.LEAVING)
    node.receive(alive("f", versions=bytes((1, 4, 2, 2, 5, 5))))
    node.receive_serf(query(3, 7, relay_factor=2))
    assert len(relays(node)) == 2
    node.receive_serf(query(4, 7, relay_factor=5))
    targets = {to for to, user in node.sent(User) if isinstance(user.body, Relay)}
    assert targets == {node.member("b").address, node.member("d").address, ORIGIN}
    relay = relays(node)[0]
    assert (relay.destination, relay.destination_name) == (ORIGIN, "origin")
    assert decode_serf(relay.inner) == QueryResponse(3, 7, "me", RESPONSE_ACK)
    node.packets.clear()
    node.receive_serf(query(5, 7, relay_factor=7))  # needs a larger pool
    assert relays(node) == []
    node.receive_serf(query(6, 7, relay_factor=6))
    assert relays(node) != []


def test_a_pruned_member_is_no_relay() -> None:
    node = Responder()
    node.alive("pruned")
    node.in_status("b", MemberStatus.FAILED)
    node.leave_intent("pruned", 1, prune=True)
    node.run(6.0, *SERF_TIMERS)
    node.receive_serf(query(relay_factor=2))
    assert {to for to, _ in node.sent(User)} == {ORIGIN}


def test_a_response_that_is_too_large_for_a_relay_is_only_sent_directly() -> None:
    node = Responder()
    node.alive("b", "c")
    room = (
        900 + 1024 - len(encode_serf(Relay(ORIGIN, "origin", encode_serf(QueryResponse(3, 1, "me", 0, bytes(900))))))
    )
    node.receive_serf(query(3, 1, flags=0, relay_factor=1), query(3, 2, flags=0, relay_factor=1))
    fits, too_large = received(node)
    respond(node, fits, bytes(room))
    with pytest.raises(CommandError, match=r"^relayed response exceeds limit of 1024 bytes$"):
        respond(node, too_large, bytes(room + 1))
    assert [len(encode_serf(relay)) for relay in relays(node)] == [1024]
    assert sum(isinstance(response, QueryResponse) for response in responses(node)) == 2
    with pytest.raises(CommandError, match=r"^response already sent$"):
        respond(node, too_large)


def test_a_relayed_message_is_forwarded_unchanged() -> None:
    node = Responder()
    node.receive_serf(Relay(ORIGIN, "origin", b"\x05 any message"), Relay(ORIGIN, "origin", b""))
    assert node.packets == [Sent(ORIGIN, (User(b"\x05 any message", b"\x05 any message"),), True)]


# answers to other agents


def answer(node: SerfDriver, name: str, payload: bytes) -> object | None:
    """The answer to a query between agents, None if there is none."""
    node.packets.clear()
    ltime = node.clock("query")
    node.sync(push_pull(query_ltime=ltime + 5))  # the answer must have the time of its query
    node.receive_serf(query(ltime, 7, flags=0, name=name, payload=payload))
    assert len(responses(node)) <= 1
    for response in responses(node):
        assert isinstance(response, QueryResponse)
        assert response == QueryResponse(ltime, 7, "me", 0, response.payload)
        assert len(encode_serf(response)) <= 1024
        return decode_serf(response.payload)
    return None


def conflict(node: SerfDriver, name: bytes) -> object | None:
    return answer(node, "_serf_conflict", name)


@pytest.mark.parametrize(
    ("status", "number"),
    [(MemberStatus.ALIVE, 1), (MemberStatus.LEAVING, 2), (MemberStatus.LEFT, 3), (MemberStatus.FAILED, 4)],
)
def test_a_conflict_query_is_answered_with_the_known_member(status: MemberStatus, number: int) -> None:
    node = Responder()
    tags, versions = {"role": "db"}, bytes((1, 4, 2, 2, 5, 4))
    node.receive(alive("b", meta=encode_tags(tags), versions=versions))
    node.in_status("b", status)
    assert conflict(node, b"b") == ConflictResponse(
        ConflictMember("b", node.member("b").address, tags, number, versions)
    )


def test_a_serf_agent_that_replaces_a_silent_member_gets_our_vote() -> None:
    node = SerfDriver()
    node.receive(alive("origin", at=address(5)), alive("origin", at=ORIGIN))
    node.receive(*(Ack(ping.seq) for to, ping in node.sent(Ping) if to == ORIGIN))
    node.fail(*node.opened(Ping))
    node.receive_serf(query(name="_serf_conflict", payload=b"origin", flags=0))
    node.run(LAN.probe_timeout + CONFLICT_DELAY)
    (response,) = [message for message in responses(node) if isinstance(message, QueryResponse)]
    vote = decode_serf(response.payload)
    assert isinstance(vote, ConflictResponse)
    assert vote.member is not None
    assert vote.member.address == ORIGIN
    node.packets.clear()
    node.receive_serf(replace(query(4), source=address(9, 7947)))  # neither its old nor its new address
    assert node.packets == []


def test_an_old_serf_agent_that_gives_no_name_is_answered_once_its_host_is_validated() -> None:
    node = SerfDriver(swim_config=dataclasses.replace(LAN, validate_addresses=True))
    elsewhere = Address.parse("10.0.0.9", 7946)
    for number, expected in ((1, []), (2, [elsewhere])):
        node.packets.clear()
        node.receive_serf(replace(query(number=number), source=elsewhere, source_node=""))
        assert [packet.to for packet in node.packets] == [to for to, _ in node.sent(User)] == expected
        node.serf.swim.gossip.validation.mark_valid(node.now, elsewhere)


def test_a_conflict_query_about_an_unknown_name_or_the_local_member() -> None:
    node = Responder()
    assert conflict(node, b"\xff\xfe") == ConflictResponse(None)
    assert conflict(node, b"me") is None
    node.receive(alive("\udcff\udcfe", at=address(5)), alive("n" * 500, meta=encode_tags({"k": "v" * 500})))
    assert conflict(node, b"\xff\xfe") != ConflictResponse(None)
    assert conflict(node, b"n" * 500) is None  # too large
    # The answer about the sender is delayed, so that gossip about its new address can arrive first.
    assert conflict(node, b"origin") is None
    node.run(LAN.probe_timeout, *SERF_TIMERS)
    assert responses(node) == []
    node.run(CONFLICT_DELAY)
    assert len([message for message in responses(node) if isinstance(message, QueryResponse)]) == 1


OLD, NEW = bytes(16), bytes(range(16))
OK = KeyResponse(True, "", [], "")


class KeyResponder(Responder):
    """A member with a keyring."""

    def __init__(self, *keys: bytes, size_max: int = 1024) -> None:
        self.keyring = Keyring(keys, lambda: bytes(12))
        super().__init__(config=SerfConfig(query_response_size_max=size_max), keyring=self.keyring)


def change(node: SerfDriver, operation: str, key: bytes = b"") -> object | None:
    """The answer to the query for a key operation."""
    return answer(node, f"_serf_{operation}", encode_serf(KeyRequest(key)))


def text(key: bytes) -> str:
    return b64encode(key).decode()


def test_keys_are_installed_used_removed_and_listed() -> None:
    node = KeyResponder(OLD)
    assert change(node, "install-key", NEW) == OK
    assert node.keyring.keys == [OLD, NEW]
    assert change(node, "use-key", NEW) == OK
    for payload in (b"", b"\x07\xc1", b"junk"):
        assert answer(node, "_serf_list-keys", payload) == KeyResponse(True, "", [text(NEW), text(OLD)], text(NEW))
    assert change(node, "remove-key", OLD) == OK
    assert node.keyring.keys == [NEW]
    assert received(node) == []


@pytest.mark.parametrize(
    ("operation", "key", "error"),
    [
        ("install-key", b"short", "key size must be 16, 24 or 32 bytes"),
        ("use-key", NEW, "Requested key is not in the keyring"),
        ("remove-key", OLD, "Removing the primary key is not allowed"),
    ],
)
def test_the_answer_explains_why_a_key_operation_failed(operation: str, key: bytes, error: str) -> None:
    node = KeyResponder(OLD)
    assert change(node, operation, key) == KeyResponse(False, error, [], "")
    for payload in (b"", b"\x07\xc1", b"\x00\x80", b"junk"):
        assert answer(node, f"_serf_{operation}", payload) == KeyResponse(False, "", [], "")
    assert node.keyring.keys == [OLD]
    error = "No keyring to modify (encryption not enabled)"
    assert change(Responder(), operation, key) == KeyResponse(False, error, [], "")
    assert change(Responder(), "list-keys") == KeyResponse(False, "Keyring is empty (encryption not enabled)", [], "")


def test_keys_are_changed_at_a_limited_rate() -> None:
    node = KeyResponder(OLD)
    answers = [change(node, "install-key", number.to_bytes(16, "big")) for number in range(1, 51)]
    refused = KeyResponse(False, "too many key changes at once; try again in a moment", [], "")
    assert answers == [OK] * KEY_CHANGES_BURST + [refused] * (50 - KEY_CHANGES_BURST)
    assert change(node, "list-keys") is not None
    node.now = 1 / KEY_CHANGES_RATE
    assert [change(node, "use-key", OLD) for _ in range(2)] == [OK, refused]


def test_a_long_list_of_keys_is_truncated() -> None:
    keys = [number.to_bytes(32, "big") for number in range(50)]
    response = change(KeyResponder(*keys), "list-keys")
    assert isinstance(response, KeyResponse)
    assert response.result
    count = len(response.keys)
    assert 10 < count < 40
    assert response.keys == [text(key) for key in keys[:count]]
    assert response.text == f"truncated key list response, showing first {count} of 50 keys"
    assert change(KeyResponder(OLD, size_max=50), "list-keys") is None


def test_long_node_filters_are_decoded_at_a_limited_rate() -> None:
    node = Responder()
    names = encode_filter(NodeFilter(("me", *[""] * 2000)))
    node.receive_serf(*(query(3, number, filters=[names]) for number in range(30)))
    assert 5 < len(received(node)) < 15

"""RpcClient with a fake agent on a real socket."""

import itertools
from typing import Any

import msgpack
import pytest

from moot.agent.serf_rpc.client import Reply, RpcClient, RpcClosed, RpcError
from moot.gossip.errors import WireError
from tests.agent.serf_rpc.conversations import Conversation, conversations, ids
from tests.support.rpc import answering, canonical, request, unpack_all


def response(seq: int, body: object = None, error: str = "") -> bytes:
    header: bytes = msgpack.packb({"Seq": seq, "Error": error})
    return header if body is None else header + msgpack.packb(body)


HANDSHAKE = response(1)


@pytest.mark.parametrize(
    "junk",
    [
        b"HTTP/1.1 400 Bad Request\r\n\r\n",
        b"\xc1",
        b"\x82\xa3Seq\xff\xa5Error\xa0",
        response(99),
        HANDSHAKE + response(2, {"Members": [{"Port": 65536}]}),
        HANDSHAKE + response(2, {"Members": 7}),
        HANDSHAKE + response(2, 7),
    ],
)
def test_other_protocols_are_a_wire_error(junk: bytes) -> None:
    with answering(junk) as (address, _), pytest.raises(WireError), RpcClient(address) as client:
        client.members()


def test_a_disconnect_or_timeout_raises_rpc_closed() -> None:
    for silent in (False, True):
        with (
            answering(HANDSHAKE, b"\xdd\xff\xff\xff\xff", silent=silent) as (address, _),
            RpcClient(address, timeout=0.2) as client,
            pytest.raises(RpcClosed),
        ):
            client.members()


@pytest.mark.parametrize("modern", [True, False])
def test_members_are_read_in_both_dialects_of_msgpack(modern: bool) -> None:
    member = {"Name": "n" * 40, "Addr": b"\x7f\0\0\xff", "Port": 300, "Tags": {"a": "b"}, "Status": "alive"}
    body = msgpack.packb({"Members": [member] * 5000}, use_bin_type=modern)
    with answering(HANDSHAKE, response(2) + body) as (address, _), RpcClient(address) as client:
        members = client.members()
    assert len(members) == 5000
    assert (members[0].name, str(members[0].address), members[0].tags) == ("n" * 40, "127.0.0.255:300", {"a": "b"})


def test_records_that_arrive_before_a_response_are_kept() -> None:
    asked = response(2, {"Event": "query", "ID": 9, "LTime": 3, "Name": "load", "Payload": b"p"})
    log = [response(3, {"Log": text}) for text in "ab"]
    responses = (HANDSHAKE, response(2), response(3), log[0], asked, response(4), log[1])
    with answering(*responses) as (address, received), RpcClient(address) as client:
        events, lines = client.events("query"), client.stream("monitor", LogLevel="DEBUG")
        client.call("respond", ID=9, Payload=b"42")
        event = next(events)
        assert (event.kind, event.id, event.name, event.payload) == ("query", 9, "load", b"p")
        assert [record[b"Log"] for record in itertools.islice(lines, 2)] == [b"a", b"b"]
    assert received.endswith(request("respond", 4, ID=9, Payload=b"42"))


def test_the_client_authenticates_and_skips_empty_replies_to_a_query() -> None:
    sent = (("response", "a"), ("response", ""), ("done", ""))
    records = [response(3, {"Type": kind, "From": sender, "Payload": b"42"}) for kind, sender in sent]
    with answering(*map(response, (1, 2, 3)), *records) as (address, received), RpcClient(address, "key") as client:
        assert list(client.query("load")) == [Reply("response", "a", b"42")]
    assert request("auth", 2, AuthKey="key") in received


# ---- recorded conversations


def perform(client: RpcClient, command: str, arguments: dict[str, Any]) -> None:
    if command == "query":
        for record in client.stream(command, **arguments):
            if record[b"Type"] == b"done":
                return
    elif command in ("stream", "monitor"):
        client.stream(command, **arguments)
    else:
        client.call(command, **arguments)


@pytest.mark.parametrize("conversation", conversations("ipc_cli"), ids=ids)
def test_requests_equal_those_recorded_from_the_serf_command(conversation: Conversation) -> None:
    failures = []
    with answering(*conversation.answers) as (address, received), RpcClient(address) as client:
        for command, _, body, _ in list(conversation.requests())[1:]:
            try:
                perform(client, command, body or {})
            except RpcError as refusal:
                failures.append(str(refusal))
            except RpcClosed:
                # the end of a capture that was cut
                assert not conversation.is_whole
    in_order = b"".join(map(canonical, unpack_all(conversation.sent)))
    assert received == in_order
    assert len(received) == sum(map(len, conversation.sent))
    errors = [unpack_all(part)[0].get("Error", "") for part in conversation.answers]
    assert failures == [error for error in errors if error]


def test_recorded_responses_of_the_real_agent_are_decoded() -> None:
    found = {recording.commands[1:]: recording for recording in reversed(conversations("ipc_cli"))}
    responses = found["stats", "get-coordinate", "get-coordinate"].answers
    with answering(*responses) as (address, _), RpcClient(address) as client:
        assert client.stats()["agent"] == {"name": "n1"}
        assert client.call("get-coordinate", Node="n2")[b"Ok"]
    with answering(*found["members", "query"].answers) as (address, _), RpcClient(address) as client:
        n1 = client.members()[0]
        assert (n1.name, str(n1.address), n1.status, n1.tags["role"]) == ("n1", "127.0.1.1:7946", "alive", "web")
        replies = [(reply.kind, reply.sender) for reply in client.query("_serf_ping", ack=True)]
        assert replies == [("ack", "n1"), ("ack", "n2"), ("ack", "n3")]

"""Conversations of Go's net/rpc with the libraries that Nomad uses; nomad_rpc.json says how they were recorded."""

import json
from pathlib import Path
from typing import Any

import trio
import trio.testing

from moot.agent.nomad_rpc.client import RESPONSE_MAX, decode_result
from moot.agent.nomad_rpc.protocol import EMPTY, Header, MessageReader, Mode, encode_request
from moot.gossip.wire import pack
from moot.http.nomad_schema import MembersResponse
from tests.http.servers import serving_rpc

RECORDED: dict[str, Any] = json.loads((Path(__file__).parent / "nomad_rpc.json").read_text())
PLAIN = bytes.fromhex(RECORDED["plain"])
ANSWERS = [bytes.fromhex(data) for _, data in RECORDED["answers"]]
METHODS = [
    *("Status.Ping", "Status.Leader", "Status.Leader", "Status.Peers", "Region.List", "Status.Members"),
    *("Node.UpdateStatus", "Node.Register", "Node.UpdateStatus", "Job.Plan"),
]


def test_the_first_request_is_byte_identical() -> None:
    assert PLAIN.startswith(bytes([Mode.RPC]) + encode_request("Status.Ping", 1, {}))


def test_the_responses_are_byte_identical() -> None:
    assert ANSWERS[0] == Header("Status.Ping", 1).encode() + EMPTY
    assert ANSWERS[1] == Header("Status.Leader", 2).encode() + pack.pack("127.0.0.77:4647")
    assert ANSWERS[4] == Header("Status.Leader", 5, "No path to region").encode() + EMPTY
    assert ANSWERS[5] == Header("Job.Plan", 6, "rpc: can't find service Job.Plan").encode() + EMPTY


async def test_the_responses_of_a_server_are_understood() -> None:
    bodies = []
    for data in ANSWERS:
        client, server = trio.testing.memory_stream_pair()
        await server.send_all(data)
        response = await MessageReader(client, RESPONSE_MAX).read()
        assert response is not None
        bodies.append(response[1])
    assert decode_result(bodies[1], str) == "127.0.0.77:4647"
    (member,) = decode_result(bodies[2], MembersResponse).members
    assert (member.name, member.addr, member.port) == ("go1.global", "127.0.0.77", 4648), "the IP is 16 bytes long"


async def test_the_requests_of_a_client_are_answered() -> None:
    async with serving_rpc("127.46.4.1") as server:
        host, port = server.rpc.address.host, server.rpc.address.port
        async with await trio.open_tcp_stream(host, port) as stream:
            for start in range(0, len(PLAIN), 50):
                await stream.send_all(PLAIN[start : start + 50])
            reader = MessageReader(stream, RESPONSE_MAX)
            with trio.fail_after(10):
                responses = [await reader.read() for _ in METHODS]
    headers = [response[0] for response in responses if response is not None]
    assert [(header.method, header.seq) for header in headers] == list(zip(METHODS, range(1, 11), strict=True))
    assert {header.seq: header.error for header in headers if header.error} == {
        3: "No path to region",
        7: "rpc: can't find service Node.UpdateStatus",
        8: "rpc: can't find service Node.Register",
        9: "rpc: can't find service Node.UpdateStatus",
        10: "rpc: can't find service Job.Plan",
    }
    assert responses[1] is not None
    assert decode_result(responses[1][1], str) == server.address

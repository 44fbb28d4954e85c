"""Both sides of Nomad's RPC.

The parts of the input are a datagram that the agent receives beforehand, a client's requests, and the responses that
the agent gets when it calls other servers. An agent that is only a client asks for the members of its region.
"""

from contextlib import suppress
from typing import Any, cast

import trio

from moot.agent.agent import Agent
from moot.agent.nomad_rpc.protocol import EMPTY, Header, Mode, encode_request
from moot.agent.nomad_rpc.server import METHODS
from moot.gossip.wire.pack import pack
from moot.http.encoding import encode
from moot.http.errors import PERMISSION_DENIED, ServerError
from moot.http.nomad_schema import MembersResponse
from moot.http.regions import Regions
from tests.agent.nomad_rpc.test_recorded import ANSWERS, PLAIN
from tests.fuzz import inputs, mutations
from tests.fuzz.agent import CLIENT, TOKEN, Options, ScriptedStream, gossip_seed, run_agent
from tests.http.fakes import server_tags
from tests.support.rpc import unpack_all

MUTATIONS = (mutations.replace_packed_value, mutations.replace_packed_text, mutations.splice_parts)
SETUPS: tuple[Options, ...] = ({"moot.token": TOKEN}, {"client.enabled": True, "client.servers": ["127.0.0.2"]})
MODE = bytes([Mode.RPC])


def check(data: bytes) -> None:
    options, parts = inputs.split(data, SETUPS)
    gossip, requests, *responses = parts + [b""] * (3 - len(parts))

    async def client(agent: Agent) -> None:
        if agent.client is not None:
            for _ in range(2):  # the second call goes to the servers that the first response listed
                await agent.client.refresh()
            with suppress(ServerError):
                encode(await Regions(agent).ask("Status.Members", MembersResponse))
            return
        await _exchange(agent, requests)
        *_, listing = unpack_all(
            await _exchange(agent, MODE + encode_request("Status.Members", 1, {"AuthToken": TOKEN}))
        )
        assert listing["Members"], "the agent does not answer the next client"

    run_agent(options, client, gossip=gossip, responses=responses)


async def _exchange(agent: Agent, requests: bytes) -> bytes:
    stream = ScriptedStream([requests])
    assert agent.rpc_server is not None
    await agent.rpc_server._serve_client(cast(trio.SocketStream, stream), CLIENT)
    return bytes(stream.received)


def seeds() -> list[bytes]:
    gossip = gossip_seed("nomad")
    found = [inputs.join(0, gossip, PLAIN, ANSWERS[1]), inputs.join(0, b"", b"GET / HTTP/1.1\r\n\r\n")]
    peers = Header("Status.Peers", 1).encode() + pack(["127.0.0.2:4647"])
    for method in sorted(METHODS):
        for region in ("global", "mars"):
            arguments = {"AllowStale": False, "AuthToken": TOKEN, "Forwarded": False, "Region": region}
            response = peers if method == "Status.Peers" else ANSWERS[1]
            found.append(inputs.join(0, gossip, MODE + encode_request(method, 1, arguments), response))
    server = {"Addr": b"\x7f\0\0\3", "Name": "s3", "Status": "alive", "Tags": server_tags(rpc_addr="127.0.0.3")}
    listing: dict[str, Any] = {"Members": [server], "ServerDC": "dc1", "ServerName": "s3", "ServerRegion": "global"}
    responses = [*ANSWERS, peers, Header("Status.Members", 1).encode() + pack(listing)]
    found += [inputs.join(1, b"", b"", response) for response in responses]
    refusal = Header("Status.Members", 1, PERMISSION_DENIED).encode() + EMPTY
    regions = Header("Region.List", 1).encode() + pack(["global"])
    return [*found, inputs.join(1, b"", b"", refusal, regions, peers)]

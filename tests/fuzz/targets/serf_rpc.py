"""A client's requests over Serf's RPC.

The first part of the input is a datagram that the agent receives beforehand. The others are TCP segments.
"""

from collections.abc import Sequence
from typing import Any

import trio

from moot.agent.agent import Agent
from moot.agent.delivery import Delivery
from moot.agent.serf_rpc.session import LogHistory, ServedAgent, Session
from moot.gossip.serf.events import Coalescer
from tests.agent.serf_rpc.conversations import conversations
from tests.fuzz import inputs, mutations
from tests.fuzz.agent import CLIENT, KEY, TOKEN, Options, ScriptedStream, gossip_seed, run_agent
from tests.support.rpc import request, unpack_all

MUTATIONS = (mutations.replace_packed_value, mutations.replace_packed_text, mutations.splice_parts)
SETUPS: tuple[Options, ...] = (
    {"moot.pool": "serf", "server.encrypt": KEY},
    {"moot.pool": "nomad", "moot.ipc_auth": TOKEN},
)
HANDSHAKE, AUTH = request("handshake", 1, Version=1), request("auth", 2, AuthKey=TOKEN)


def check(data: bytes) -> None:
    options, (gossip, *segments) = inputs.split(data, SETUPS)

    async def client(agent: Agent) -> None:
        log = agent.logs.logger("agent.ipc")
        served = ServedAgent(
            node=agent.node,
            requests=agent.pool.requests,
            delivery=Delivery(Coalescer(), log),
            log=log,
            log_history=LogHistory(agent.logs),
            end=lambda: agent.end(0),
            set_tags=agent.pool.set_tags,
            auth_key=agent.settings.moot.ipc_auth or "",
        )
        agent.node.listen(served.delivery.publish)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(served.delivery.run)
            responses = await _exchange(served, segments)
            if served.auth_key and TOKEN.encode() not in b"".join(segments):
                assert all(item.keys() == {"Seq", "Error"} for item in responses), "a client without the key got data"
            *_, listing = await _exchange(served, [HANDSHAKE + AUTH + request("members", 3)])
            assert listing["Members"], "the agent does not answer the next client"
            nursery.cancel_scope.cancel()

    run_agent(options, client, gossip=gossip)


async def _exchange(served: ServedAgent, segments: Sequence[bytes]) -> list[Any]:
    """The objects that the agent sends, which must be valid MessagePack."""
    stream = ScriptedStream(segments)
    await Session(stream, served, str(CLIENT)).run()
    return unpack_all(bytes(stream.received))


def seeds() -> list[bytes]:
    recorded = [[sent for *_, sent in item.requests()] for item in conversations("ipc_cli", "ipc_raw")]
    found = [inputs.join(0, gossip_seed("serf"), *requests) for requests in recorded]
    found += [inputs.join(1, b"", HANDSHAKE, AUTH, *requests[1:]) for requests in recorded[::4]]
    streams = request("stream", 2, Type="*"), request("monitor", 3, LogLevel="debug")
    query = request("query", 4, Name="load", RequestAck=True), request("respond", 5, ID=1, Payload=b"low")
    found.append(inputs.join(0, b"", HANDSHAKE, *streams, *query, request("event", 6, Name="deploy")))
    return list(dict.fromkeys(found))

"""Requests for the HTTP server and its routes.

The first part of the input is a datagram that the agent receives beforehand. The others are TCP segments.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, cast

import trio

from moot.agent.agent import Agent
from moot.http.routes import build_app
from tests.fuzz import inputs, mutations
from tests.fuzz.agent import CLIENT, KEY, TOKEN, Options, ScriptedStream, gossip_seed, run_agent
from tests.http.fakes import dev_agent
from tests.http.test_examples import EXAMPLE, PAGE
from tests.support.vectors import load

MUTATIONS = (
    *(mutations.replace_word, mutations.replace_text_value, mutations.replace_parameter),
    *(mutations.replace_packed_text, mutations.splice_lines, mutations.splice_parts),
)
SETUPS: tuple[Options, ...] = (
    {"server.enabled": True, "client.enabled": True, "server.encrypt": KEY},
    {"moot.pool": "serf", "moot.token": TOKEN},
    {"client.enabled": True, "client.servers": ["127.0.0.2"]},
)
AUTOMATIC_LENGTH = b"Content-Length: auto\r\n\r\n"
"""Is replaced with the length of the rest of the segment, so that a mutation may change the size of a body."""
RECORDINGS = "acl force_leave health_status_regions join members monitor_metrics_host plumbing self servers"
HEADERS = {
    "Accept-Encoding": "gzip;q=0.5, *",
    "Authorization": f"Bearer {TOKEN}",
    "Connection": "Upgrade\r\nUpgrade: h2c",
    "Expect": "100-continue",
    "Last-Event-ID": "0badcafe-1",
    "Origin": "http://localhost:4646",
    "Sec-Fetch-Site": "same-origin",
}
QUERY = b"""{"name": "load", "payload": "YQ==", "nodes": ["moot-1.global"], "tags": {"role": ".*"}, "ack": true,
"relay_factor": 1, "timeout": 0.5}"""


def check(data: bytes) -> None:
    options, (gossip, *segments) = inputs.split(data, SETUPS)

    async def client(agent: Agent) -> None:
        response = await _exchange(agent, [_with_length(segment) for segment in segments])
        assert not response or re.match(rb"HTTP/1\.1 [1-5]\d\d ", response), "the response is not HTTP"
        if not any(TOKEN.encode() in part for part in (gossip, *segments)):
            assert TOKEN.encode() not in response, "the response contains the token"
        response = await _exchange(agent, [_with_length(_request("GET", "/v1/agent/self"))])
        assert response.startswith(b"HTTP/1.1 200 "), "the agent does not answer the next client"
        assert not agent.server.connections, "a connection is still open"
        assert not agent.server.streams, "a stream is still open"

    run_agent(options, client, gossip=gossip)


async def _exchange(agent: Agent, segments: list[bytes]) -> bytes:
    stream = ScriptedStream(segments)
    await agent.server._serve_client(cast(trio.SocketStream, stream), CLIENT)
    return bytes(stream.received)


def _with_length(segment: bytes) -> bytes:
    head, found, body = segment.partition(AUTOMATIC_LENGTH)
    return b"%bContent-Length: %d\r\n\r\n%b" % (head, len(body), body) if found else segment


def _request(method: str, path: str, body: bytes = b"", headers: Mapping[str, str] | None = None) -> bytes:
    fields = {"Host": "localhost:4646", **({"X-Nomad-Token": TOKEN} if headers is None else headers)}
    lines = [f"{method} {path} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items()), ""]
    return "\r\n".join(lines).encode() + AUTOMATIC_LENGTH + body


def seeds() -> list[bytes]:
    documented = list(_documented_requests())
    found = [inputs.join(0, gossip_seed("nomad"), request) for request in documented]
    found += [inputs.join(0, b"", request) for request in _other_requests()]
    for setup, requests in ((0, list(dict.fromkeys(_recorded_requests()))), (1, documented), (2, documented)):
        found += [inputs.join(setup, b"", *requests[start : start + 4]) for start in range(0, len(requests), 4)]
    return found


def _documented_requests() -> Iterator[bytes]:
    for command, method, *_ in EXAMPLE.findall(PAGE):
        path, body = re.findall(r""""\$[AC](.*?)"(?: -d '(.*)')?""", command)[0]
        yield _request(method or "GET", path, body.encode())


def _recorded_requests() -> Iterator[bytes]:
    for name in RECORDINGS.split():
        for case in load(f"http/{name}")["cases"]:
            request: dict[str, Any] = case["request"]
            yield _request(request["method"], request["path"], headers=request.get("headers", {}))


def _other_requests() -> Iterator[bytes]:
    """A request for each parameter and each header that the server knows."""
    for path, methods in build_app(dev_agent()).routes.items():
        for method in sorted(methods.keys() - {"PUT"}):  # POST has the same route
            for parameter in methods[method].parameters:
                yield _request(method, f"{path}?{parameter}=1&pretty")
    for name, value in HEADERS.items():
        yield _request("GET", "/v1/moot/events", headers={name: value})
    yield _request("GET", "/v1/metrics?format=prometheus")
    yield _request("PUT", "/v1/moot/query", QUERY)
    yield _request("PUT", "/v1/moot/event", b'{"name": "deploy", "payload": "YQ==", "coalesce": true}')
    chunked = b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n"
    yield _request("PUT", "/v1/moot/tags").replace(AUTOMATIC_LENGTH, chunked)

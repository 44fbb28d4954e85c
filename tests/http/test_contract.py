"""Real agents respond as recorded in tests/vectors/http, whose README describes the fields of a case."""

import json
import re
import signal
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from moot.http.unserved import UNKNOWN
from tests.http.servers import HttpResponse
from tests.http.situations import SITUATIONS
from tests.support.agents import Agent, Pool, wait_until_joined
from tests.support.processes import until

pytestmark = pytest.mark.live
VECTORS = Path(__file__).parents[1] / "vectors" / "http"
CASES: dict[str, dict[str, Any]] = {
    f"{file.stem}/{case['id']}": case
    for file in sorted(VECTORS.glob("*.json"))
    for case in json.loads(file.read_text())["cases"]
}
# Deviation: moot sends the leave intent to its only peer, which refutes it. Nomad does not send it.
CASES["force_leave/only-other-alive-stays-leaving"]["then_status"] = {"s2.global": "alive"}
# Deviation: a node's name is enough, as in the sample of Nomad's documentation. Nomad ignores such a request.
CASES["force_leave/without-region"]["then_status"] = {"s3.global": "left"}
# Deviation: a 404 says what to use instead. Nomad's has an empty body.
for unknown in ("plumbing/unknown-path", "plumbing/extra-slash"):
    CASES[unknown]["response"] = {"status": 404, "body_text": UNKNOWN}
# Current Nomad redirects with 307, which keeps the method. The recording is from an older release.
CASES["plumbing/unclean-path"]["response"]["status"] = 307
# Deviation: a join changes the pool, so it needs the token. Nomad accepts it from anyone.
for unauthorized in ("acl/v1-agent-join-anonymous", "acl/v1-agent-join-unknown-token"):
    CASES[unauthorized]["response"] = {"status": 403}
# Deviation: the given servers replace the list, as Nomad documents it. Nomad keeps only those that answer a ping.
for unreachable, ports in {"one-of-two-dead": (4647, 4999), "dead": (4999,), "two-dead": (4998, 4999)}.items():
    CASES[f"servers/{unreachable}"]["response"] = CASES["servers/put-one"]["response"]
    CASES[f"servers/{unreachable}"]["then_servers"] = [f"127.0.0.1:{port}" for port in ports]

PLACEHOLDERS = {
    "any": ".*",
    "bool": "true|false",
    "bool-or-null": "true|false|null",
    "number": "-?[0-9][0-9.e+-]*",
    "port": "[0-9]{1,5}",
    "uint8": "[0-9]{1,3}",
    "string": '".*"',
    "list-or-null:string": r'null|\[("[^"]*"(, )?)*\]',
    "intstr": '"-?[0-9]+"',
    "ip": '"[0-9a-f.:]+"',
    "version": r'"v?[0-9]+(\.[0-9]+)*[0-9A-Za-z.+~-]*"',
    "uuid": '"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"',
    "duration": r'"-?([0-9]+(\.[0-9]+)?(h|m|s|ms|µs|ns))+"',
}
"""For each placeholder in a shape, a regular expression for the JSON that it accepts."""
ABSENT = "(absent)"


def check(expected: Mapping[str, Any], response: HttpResponse) -> None:
    """Compare a response with what a case expects."""
    assert response.status == expected["status"], response.text
    headers = expected.get("headers", {}) | dict.fromkeys(expected.get("no_headers", ()))
    assert {name: response.headers.get(name.lower()) for name in headers} == headers
    assert response.text == expected.get("body_text", response.text)
    assert re.search(expected.get("body_regex", ""), response.text), response.text
    assert not re.search(expected.get("body_not_regex", "(?!)"), response.text), response.text
    if "body_json" in expected:
        assert mismatch(expected["body_json"], response.json()) == ""
    if "sample_json" in expected:
        assert paths(expected["sample_json"]) - paths(response.json()) == set()


def mismatch(shape: object, value: object, path: str = "$") -> str:
    """The first difference between a JSON value and a shape; empty if there is none."""
    parts: list[tuple[object, object, str]] = []
    match shape, value:
        case dict(), dict():
            wanted = dict.fromkeys(value, shape.get("*", ABSENT)) | {key: shape[key] for key in shape if key != "*"}
            parts = [(wanted[key], value.get(key, ABSENT), f"{path}.{key}") for key in wanted]
        case ["*" | "+" as count, item_shape], list() if value or count == "*":
            parts = [(item_shape, item, f"{path}[]") for item in value]
        case list(), list() if len(shape) == len(value):
            parts = [(item_shape, item, f"{path}[]") for item_shape, item in zip(shape, value, strict=True)]
        case str(), _ if shape.startswith("<regex:"):
            return "" if re.search(shape[7:-1], str(value)) else f"{path}: {value!r} does not match {shape}"
        case str(), _ if shape[1:-1] in PLACEHOLDERS and value != ABSENT:
            text = json.dumps(value, ensure_ascii=False)
            return "" if re.fullmatch(PLACEHOLDERS[shape[1:-1]], text) else f"{path}: {text} is not a {shape}"
        case _ if type(shape) is not type(value) or shape != value:
            return f"{path}: {value!r} instead of {shape!r}"
    return next((found for part in parts if (found := mismatch(*part))), "")


def paths(value: object, path: str = "$") -> set[str]:
    """The full paths of all keys in a JSON value."""
    match value:
        case dict():
            return {path}.union(*(paths(item, f"{path}.{key}") for key, item in value.items()))
        case list():
            return {path}.union(*(paths(item, f"{path}[]") for item in value))
    return {path}


def groups() -> dict[str, list[str]]:
    """Group the cases that can share a pool. A case that may change its pool runs alone."""
    found: dict[str, list[str]] = {}
    for name, case in CASES.items():
        for agent in case["agent"].split("|"):
            changes = name.startswith(("force_leave/", "join/")) and agent not in ("server", "dev", "client")
            found.setdefault(f"{agent}: {name}" if changes else agent, []).append(name)
    return found


@pytest.mark.parametrize("group", groups())
def test_responses_are_as_recorded(group: str) -> None:
    failures = []
    with Pool() as pool:
        SITUATIONS[group.partition(": ")[0]](pool)
        for name in groups()[group]:
            # move the addresses to this pool's network, also in regular expressions
            case = json.dumps(CASES[name]).replace("127.0.0.", pool.net.prefix)
            case = case.replace(r"127\\.0\\.0\\.", pool.net.prefix.replace(".", r"\\."))
            try:
                replay(json.loads(case), *pool.agents)
            except AssertionError as failure:
                failures.append(f"{name}: {failure}")
    assert not failures, "\n".join(failures)


def replay(case: dict[str, Any], first: Agent, *others: Agent) -> None:
    """Send a case's request to the first agent, and check the response and its effects."""
    check(case["response"], first.request(**case["request"]))
    if "then_servers" in case:
        assert first.request("GET", "/v1/agent/servers").json() == case["then_servers"]
    for agent in (first, *others):
        for name, status in case.get("then_status" if agent is first else "then_status_others", {}).items():
            agent.wait_for_status(name, status)


def test_the_six_requests_of_nomads_documentation_take_effect() -> None:
    with Pool() as pool:
        server, other = pool.start("bacon-mac", 1), pool.start("client-ab2e23dc", 2)
        client = pool.start("c1", 3, "--client")

        def send(agent: Agent, method: str, path: str) -> HttpResponse:
            response = agent.request(method, f"/v1/agent/{path}")
            assert response.status == 200, response.text
            return response

        def members() -> dict[str, str]:
            return {row["Name"]: row["Status"] for row in send(server, "GET", "members").json()["Members"]}

        own = send(other, "POST", "self").json()["member"]
        assert (own["Name"], own["Addr"]) == ("client-ab2e23dc.global", pool.net.host(2))
        assert members() == {"bacon-mac.global": "alive"}

        assert send(server, "POST", f"join?address={own['Addr']}").json() == {"error": "", "num_joined": 1}
        wait_until_joined(server, other)

        other.signal(signal.SIGKILL)
        server.wait_for_status(own["Name"], "failed")
        send(server, "POST", "force-leave?node=client-ab2e23dc")
        assert members() == {"bacon-mac.global": "alive", "client-ab2e23dc.global": "left"}

        assert send(client, "GET", "servers").json() == []
        send(client, "POST", f"servers?address={pool.net.host(1)}:4647")
        assert send(client, "GET", "servers").json() == [f"{pool.net.host(1)}:4647"]
        until(lambda: client.request("GET", "/v1/agent/health").status == 200, "a healthy client")
        assert client.statuses() == members()

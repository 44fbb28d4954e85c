"""Real Nomad and moot get the same requests, and their responses may differ only in the accepted ways.

Each side has three servers and a client, started from the same configuration files. The comparison covers the status,
the headers, the shape of JSON, the values that describe the pool, and the text of other bodies.
"""

import gzip
import json
import re
from collections.abc import Iterator, Sequence
from typing import Any, Literal, NamedTuple

import pytest

from tests.http.servers import HttpResponse
from tests.peers.programs import Peer, Site
from tests.support.processes import MOOT, until

pytestmark = [pytest.mark.live, pytest.mark.slow]


class Case(NamedTuple):
    """A request. `{2}` in the path stands for the address of the second server."""

    role: Literal["server", "client"]
    method: str
    path: str
    header: tuple[str, str] | None = None

    def __str__(self) -> str:
        return " ".join([self.role, self.method, self.path, *(self.header or ())])


class Accepted(NamedTuple):
    """A kind of difference, as regular expressions for the request and for the difference."""

    request: str
    difference: str
    reason: str


ACCEPTED = [
    Accepted("/v1/agent/(members|self)", r"only in Nomad: .*Tags\.revision", "moot has no revision"),
    Accepted("/v1/agent/(members|self)", r"only in moot: .*Tags\.mvn", "older releases of Nomad have this tag"),
    Accepted(
        "/v1/agent/self",
        r"only in \w+: \.config\.(?!Version|NodeName|Region|Datacenter|BindAddr|DataDir|Ports|Advertise).*",
        "`config` follows the sample in Nomad's documentation, which has other keys for features that moot lacks",
    ),
    Accepted(
        "/v1/agent/self",
        r"type of \.config\.(Client\.GC\w+Threshold|Server\.(HeartbeatGrace|NumSchedulers|RetryInterval)): .*",
        "these types follow the sample, too",
    ),
    Accepted(
        "/v1/agent/self",
        r"type of \.config\.Version: .*|only in \w+: \.config\.Version(\.\w+|Prerelease)",
        "the version is a string in the sample, and has since become an object",
    ),
    Accepted("/v1/agent/self", r"only in Nomad: \.stats\.(raft|vault)", "moot has neither Raft nor Vault"),
    Accepted("(PUT|POST) /v1/agent/self", "status: Nomad 405, moot 200", "Nomad 1.1 accepted these methods"),
    Accepted("PUT /v1/agent/join", r"value of \.error", "moot words errors as Nomad 1.1 did, or more helpfully"),
    Accepted(r"client PUT /v1/agent/servers\?address=($|.*:x|no-such)", "text", "as for joins"),
    Accepted(
        r"client PUT /v1/agent/servers\?address=(\{50\}|.*:4646)$",
        "status: Nomad 400, moot 200",
        "moot takes the given servers without a ping, as Nomad's documentation describes",
    ),
    Accepted("GET /v1(/agent(/members/|/Members)?)?$", "text|header content-type", "a 404 explains itself"),
    Accepted(
        "GET /v1/metrics$", r"(only in \w+:|type of) \.(Counters|Gauges|PrecisionGauges|Samples).*", "other metrics"
    ),
    Accepted("GET /v1/agent/keyring/list", "status: Nomad 500, moot 404", "`moot keys` replaces the keyring API"),
    Accepted("Host nomad.service.consul", "status: Nomad 200, moot 403", "moot prevents DNS rebinding"),
]

READS = [
    *("/v1/agent/members", "/v1/agent/self", "/v1/agent/health"),
    *("/v1/status/leader", "/v1/status/peers", "/v1/regions", "/v1/agent/servers"),
]
WRITES = ["/v1/agent/join", "/v1/agent/force-leave"]
QUERIES = """
    pretty pretty=0 pretty=false stale stale=false stale=maybe wait=x wait=1s&index=1 index=x index=-1 region=nowhere
    region= region=global per_page=x per_page=1 filter=( reverse=x namespace=* unknown=1 a=%zz a;b
"""
HEALTH_TYPES = ["server", "client", "x", "", "server&type=client"]
JOIN_ADDRESSES = [
    *("{2}", "{2}:4648", "{2}&address={3}", "{2}&address={2}", "{1}", "{2}&address={50}", "{50}"),
    *("{50}&address={51}", "", "{2}:99999", "{2}:x", "{2}:4646", "{2}:4647", "s2.global/{2}", "/{2}"),
    *("no-such-host.invalid", "[::1]:1", "{2},{3}"),
]
LEAVING_NODES = [
    *("", "nobody", "nobody.global", "s2", "nobody&prune=1"),
    *("nobody&prune=true", "nobody&prune=x", "nobody&prune", "&node=x"),
]
SERVER_LISTS = [
    *("", "address=", "address={50}", "address={2}:x", "address={2}:4646", "address=no-such-host.invalid"),
    *("address={2}", "address={2}:4647&address={50}:4647", "address={2}&addres={3}"),
    "address={1}&address={2}&address={3}",
]
OTHER_PATHS = [
    *("/", "/v1", "/v1/agent", "/v1/agent/members/", "//v1/agent/members", "/v1/./regions", "/v1/agent/Members"),
    *("/v1/metrics", "/v1/metrics?format=prometheus", "/v1/agent/monitor?log_level=x", "/v1/agent/keyring/list"),
]
HEADERS = [
    ("Accept-Encoding", "gzip"),
    ("X-Nomad-Token", "x"),
    ("Origin", "http://example.test"),
    ("Host", "nomad.service.consul"),
]
IGNORED_HEADERS = {"date", "content-length", "transfer-encoding", "connection", "x-accel-buffering"}
DESCRIBES_POOL = re.compile("join|health|regions|peers|servers")
"""The paths whose values must be equal, not only their shapes."""


def cases() -> Iterator[Case]:
    for path in READS:
        yield Case("server", "GET", path)
        yield Case("client", "GET", path)
        yield Case("client", "GET", f"{path}?region=nowhere")
        yield from (Case("server", "GET", f"{path}?{query}") for query in QUERIES.split())
    for method in ("PUT", "POST", "DELETE", "HEAD", "OPTIONS"):
        yield from (Case("server", method, path) for path in READS + WRITES)
    for method in ("GET", "PUT", "DELETE"):
        yield from (Case("client", method, path) for path in WRITES)
    for kind in HEALTH_TYPES:
        yield Case("server", "GET", f"/v1/agent/health?type={kind}")
        yield Case("client", "GET", f"/v1/agent/health?type={kind}")
    yield from (Case("server", "PUT", f"/v1/agent/join?address={address}") for address in JOIN_ADDRESSES)
    yield Case("server", "POST", "/v1/agent/join?address={2}")
    yield from (Case("server", "PUT", f"/v1/agent/force-leave?node={node}") for node in LEAVING_NODES)
    yield from (Case("client", "PUT", f"/v1/agent/servers?{query}") for query in SERVER_LISTS)
    yield Case("client", "POST", "/v1/agent/servers?address={2}")
    yield Case("client", "DELETE", "/v1/agent/servers")
    yield from (Case("server", "GET", path) for path in OTHER_PATHS)
    yield from (Case("server", "GET", "/v1/agent/members", header) for header in HEADERS)


class Side:
    """Three servers and a client of one program."""

    def __init__(self, site: Site, program: Sequence[str] = ()) -> None:
        self._prefix = site.net.prefix
        self.servers = site.nomad_servers(3, program=program)
        self._client = site.nomad_client(9, self.servers, program=program)

    def ask(self, case: Case) -> HttpResponse:
        """The response, with this side's network replaced by a placeholder."""
        agent = self.servers[0] if case.role == "server" else self._client
        path = re.sub(r"{(\d+)}", lambda number: self._prefix + number[1], case.path)
        response = agent.request(case.method, path, headers=dict([case.header]) if case.header else None)
        body = gzip.decompress(response.body) if response.headers.get("content-encoding") == "gzip" else response.body
        return HttpResponse(response.status, response.headers, body.replace(self._prefix.encode(), b"NET."))


@pytest.fixture(scope="module")
def sides() -> Iterator[tuple[Side, Side]]:
    with Site() as real, Site() as ours:
        yield Side(real), Side(ours, MOOT)


def shape(value: object, path: str = "") -> dict[str, str]:
    """The type of each path in a JSON value."""
    found = {path: type(value).__name__}
    if isinstance(value, dict):
        for key, item in value.items():
            found |= shape(item, f"{path}.{key}")
    elif isinstance(value, list):
        for item in value:
            found |= shape(item, f"{path}.[]")
    return found


def differences(case: Case, real: HttpResponse, ours: HttpResponse) -> Iterator[str]:
    if real.status != ours.status:
        yield f"status: Nomad {real.status}, moot {ours.status}"
        return
    for name in (real.headers.keys() | ours.headers.keys()) - IGNORED_HEADERS:
        if real.headers.get(name) != ours.headers.get(name):
            yield f"header {name}"
    try:
        expected, actual = json.loads(real.text), json.loads(ours.text)
    except ValueError:
        if real.text != ours.text:
            yield "text"
        return
    if ("\n" in real.text) != ("\n" in ours.text):
        yield "indentation"
    yield from shape_differences(shape(expected), shape(actual))
    if DESCRIBES_POOL.search(case.path):
        yield from value_differences(expected, actual)


def shape_differences(real: dict[str, str], ours: dict[str, str]) -> Iterator[str]:
    for side, own, other in (("Nomad", real, ours), ("moot", ours, real)):
        for path in own.keys() - other.keys():
            if path.rpartition(".")[0] in other:  # otherwise its parent is reported
                yield f"only in {side}: {path}"
    for path in real.keys() & ours.keys():
        if real[path] != ours[path]:
            yield f"type of {path}: Nomad {real[path]}, moot {ours[path]}"


def value_differences(real: Any, ours: Any) -> Iterator[str]:  # noqa: ANN401 - JSON of any shape
    if isinstance(real, list):
        if sorted(real) != sorted(ours):
            yield f"value: Nomad {real}, moot {ours}"
    else:
        yield from (f"value of .{key}" for key in real.keys() & ours.keys() if real[key] != ours[key])


def test_responses_differ_only_in_the_accepted_ways(sides: tuple[Side, Side]) -> None:
    real, ours = sides
    unexpected, unused = [], set(ACCEPTED)
    for case in cases():
        for difference in differences(case, real.ask(case), ours.ask(case)):
            reasons = {
                accepted
                for accepted in ACCEPTED
                if re.search(accepted.request, str(case)) and re.fullmatch(accepted.difference, difference)
            }
            unused -= reasons
            if not reasons:
                unexpected.append(f"{case}: {difference}")
    assert not unexpected, "\n".join(unexpected)
    assert not unused


def is_leaderless(server: Peer) -> bool:
    return bool(server.get("/v1/status/leader?stale") == "")


def test_one_server_of_three_has_no_leader_and_is_not_healthy(sides: tuple[Side, Side]) -> None:
    """This test ends the servers, so it comes last."""
    for side in sides:
        for server in side.servers[1:]:
            server.kill()
    until(lambda: all(is_leaderless(side.servers[0]) for side in sides), "the loss of both leaders")
    real, ours = sides
    for path in ("/v1/agent/health", "/v1/status/leader"):
        case = Case("server", "GET", path)
        response = ours.ask(case)
        assert response.status == 500
        assert list(differences(case, real.ask(case), response)) == []

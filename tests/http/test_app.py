"""Rules for all routes: the checks and their order, paths, tokens, JSON, OpenAPI, and web pages of other sites."""

from collections.abc import Callable

import pytest

from moot.common.errors import ConfigError
from moot.http.agent import ApiSettings
from moot.http.app import check_query, configured_headers, sent_token
from moot.http.encoding import encode
from moot.http.hosts import check_host, check_origin, host_pattern, own_names
from moot.http.messages import HttpError, Parameters, Request
from moot.http.routes import build_app
from tests.http.fakes import FakeApiAgent, dev_agent, identity
from tests.http.servers import RunningServer, serving, serving_api
from tests.support.counting import memory_below

TOKEN = "c69af909-9ad4-4dc1-a098-90e50bf82496"
OPEN = {
    *("/v1/agent/health", "/v1/status/leader", "/v1/status/peers", "/v1/regions", "/v1/metrics"),
    *("/v1/moot/product", "/v1/moot/openapi", "/ui/"),
}
"""Paths that need no token."""
ELSEWHERE = [("Origin", "http://evil.example")]


def error_of(check: Callable[..., object], *arguments: object) -> str:
    """The message of the HttpError that a check raises, or an empty string."""
    try:
        check(*arguments)
    except HttpError as error:
        return str(error)
    return ""


def guarded() -> FakeApiAgent:
    """An agent in both roles that has a token."""
    agent = dev_agent()
    agent.api = ApiSettings(token=TOKEN)
    return agent


@pytest.mark.parametrize(
    ("headers", "token"),
    [
        ({"x-nomad-token": " a "}, "a"),
        ({"authorization": "bEARER   a  b"}, "a"),
        ({"authorization": "Basic a"}, ""),
        ({"x-nomad-token": "a", "authorization": "Bearer b"}, "a"),
        ({"x-nomad-token": " ", "authorization": "Bearer b"}, "b"),
    ],
)
def test_tokens_are_read_from_either_header(headers: dict[str, str], token: str) -> None:
    assert sent_token(Request("GET", "/", headers=headers)) == token


async def test_all_routes_need_the_token_except_some_that_only_read() -> None:
    agent = guarded()
    refusals = {"": "Permission denied", "wrong": "ACL token not found", "\xff": "ACL token not found"}
    async with serving_api(agent) as live:
        for path, methods in build_app(agent).routes.items():
            for method in methods.keys() & {"GET", "PUT"}:
                for token, text in refusals.items():
                    headers = [("X-Nomad-Token", token)] if token else ()
                    response = await live.request(method, f"{path}?address=127.0.0.3", headers)
                    wanted = (200, response.text) if path in OPEN else (403, text)
                    assert (response.status, response.text) == wanted, path
        assert (await live.request("GET", "/v1/agent/members", [("Authorization", f"Bearer {TOKEN}")])).status == 200


async def test_the_checks_come_in_nomads_order() -> None:
    async with serving_api(guarded()) as live:
        for method, target, headers, status, text in (
            ("GET", "/v1/agent/force-leave", ELSEWHERE, 405, "Invalid method"),
            ("PUT", "/v1/agent/force-leave", ELSEWHERE, 403, "requests from other sites are refused"),
            ("PUT", "/v1/agent/force-leave", [], 403, "Permission denied"),
            ("PUT", "/v1/agent/servers", [], 400, "missing server address"),
            ("GET", "/v1/agent/members?wait=x", [], 400, "Invalid wait time"),
            ("GET", "/v1/agent/members?per_page=x", [], 400, "Expect a number for `per_page` query string parameter"),
            ("GET", "/v1/agent/monitor?log_level=zz", [], 400, "Unknown log level: zz"),
        ):
            response = await live.request(method, target, headers)
            assert (response.status, response.text) == (status, text), target
    async with serving_api(FakeApiAgent(identity(is_server=False))) as live:
        assert (await live.request("PUT", "/v1/agent/force-leave", ELSEWHERE)).status == 501


async def test_a_server_address_that_cannot_be_decoded_is_not_dropped_in_silence() -> None:
    async with serving_api(dev_agent()) as live:
        for other in ("%zz", "127.0.0.4;1"):
            response = await live.request("PUT", f"/v1/agent/servers?address=127.0.0.3&address={other}")
            assert (response.status, response.text[:20]) == (400, "invalid query string")


async def test_the_log_explains_a_501_once() -> None:
    hints: list[str] = []
    app = build_app(FakeApiAgent(identity(is_server=False)), warn=lambda _message, path, hint: hints.append(hint))
    async with serving(app) as live:
        for _ in range(2):
            assert (await live.request("PUT", "/v1/agent/force-leave")).text == "Invalid method"
    assert hints == ["only a server has this endpoint; ask one, or restart this agent with --server --client"]


async def test_pages_of_other_sites_read_only_what_nomad_has() -> None:
    agent = dev_agent()
    async with serving_api(agent) as live:
        for path, methods in build_app(agent).routes.items():
            for method in methods:
                status = (await live.request(method, path, [("Sec-Fetch-Site", "cross-site")])).status
                is_allowed = method == "GET" and not path.startswith(("/v1/moot/", "/v1/agent/monitor"))
                assert (status != 403) is is_allowed, path
    assert agent.fake.calls == []


@pytest.mark.parametrize(
    ("text", "error"),
    [
        *((f"wait={wait}", "") for wait in ("100ms", "1m30s", "0", "-1h", ".5s", "1.5h2m", "3µs", "")),
        ("index=18446744073709551615&per_page=-1&stale=&stale=x", ""),
        *((f"wait={wait}", "Invalid wait time") for wait in ("5", "00", "1s%20")),
        *((f"index={index}", "Invalid index") for index in ("-1", "18446744073709551616", "%D9%A3")),
        *((f"per_page={n}", "Expect a number for `per_page` query string parameter") for n in ("x", "2147483648")),
    ],
)
def test_common_parameters_may_be_malformed(text: str, error: str) -> None:
    assert error_of(check_query, Parameters(text)) == error


async def test_redirects_keep_the_query_and_stay_on_the_agent(live: RunningServer) -> None:
    response = await live.request("GET", "//v1//agent/./members?a=1&b=2")
    assert response.headers["location"] == "/v1/agent/members?a=1&b=2"
    assert response.text == '<a href="/v1/agent/members?a=1&amp;b=2">Temporary Redirect</a>.\n\n'
    assert (await live.request("GET", "//evil.example/%2e%2e/%0d%0ax")).headers["location"] == "/%0D%0Ax"


@pytest.mark.parametrize(("path", "location"), [("/?x=1", "/ui/?x=1"), ("//v1/agent/join?x=1", "/v1/agent/join?x=1")])
async def test_a_redirect_keeps_the_method(live: RunningServer, path: str, location: str) -> None:
    """After a 301, clients repeat a POST as a GET."""
    moved = await live.request("POST", path)
    assert (moved.status, moved.headers["location"], moved.body) == (307, location, b"")


def test_configured_headers_are_sent_in_canonical_case() -> None:
    assert configured_headers({"x-custom-ONE": " a "}) == (("X-Custom-One", "a"),)


@pytest.mark.parametrize(
    ("name", "value"),
    [("bad name", "x"), ("", "x"), ("X", "a\r\nY: b"), ("X", "a\0"), ("X", "é"), ("connection", "x")],
)
def test_configured_headers_that_would_break_a_response_are_refused(name: str, value: str) -> None:
    with pytest.raises(ConfigError, match="http_api_response_headers"):
        configured_headers({name: value})


def test_json_has_sorted_keys_and_replaces_bytes_that_are_not_utf8() -> None:
    assert encode({"b": ["\udcff"], "a": 1}) == '{"a":1,"b":["\ufffd"]}'.encode()


async def test_the_openapi_document_describes_every_route(agent: FakeApiAgent, live: RunningServer) -> None:
    document = (await live.request("GET", "/v1/moot/openapi")).json()
    found = {path: {method.upper() for method in methods} for path, methods in document["paths"].items()}
    assert found == {path: set(methods) for path, methods in build_app(agent).routes.items()}
    operations = [operation for methods in document["paths"].values() for operation in methods.values()]
    assert all(operation["summary"].endswith(".") for operation in operations)
    secured = {
        path for path, methods in document["paths"].items() if all("security" in each for each in methods.values())
    }
    assert secured == found.keys() - OPEN
    body = document["paths"]["/v1/moot/event"]["put"]["requestBody"]["content"]["application/json"]["schema"]
    assert body["$ref"].rpartition("/")[2] in document["components"]["schemas"]


# ---- web pages of other sites

LOCAL = "127.0.0.1:4646 10.1.2.3 [::1]:4646 [fe80::1] localhost:4646 LOCALHOST. x.localhost:4646"
LISTED = "web-1:4646 Web-1.Example:4646 a.b.wide.example a.wide.example."
OTHERS = (
    "wide.example evil.example:4646 web-1.evil.example 127.0.0.1.evil.example 2130706433 [ .. :4646"
    " localhost.evil.example x@127.0.0.1 127.0.0.1@evil.example evil.example/127.0.0.1"
)


def accepts(host: str, *patterns: str, secure: bool = False) -> bool:
    return not error_of(check_host, Request("GET", "/", headers={"host": host}, secure=secure), patterns)


@pytest.mark.parametrize("host", [*LOCAL.split(), *LISTED.split(), ""])
def test_addresses_localhost_and_listed_names_are_accepted(host: str) -> None:
    assert accepts(host, "web-1", "web-1.example", "*.wide.example")


@pytest.mark.parametrize("host", OTHERS.split())
def test_other_names_are_accepted_only_over_tls_or_if_all_are(host: str) -> None:
    assert not accepts(host, "web-1", "*.wide.example")
    assert accepts(host, secure=True)
    assert accepts("anything.example", "*")


def test_a_name_with_many_labels_takes_little_memory() -> None:
    with memory_below(1024 * 1024):
        assert accepts("a." * 4000 + "wide.example", "*.wide.example")


async def test_a_refused_name_is_repeated_without_its_special_characters(agent: FakeApiAgent) -> None:
    response = await build_app(agent)(Request("GET", "/v1/regions", headers={"host": "evil\x1b\x7f.example"}))
    assert (response.status, response.body[:27]) == (403, b"the host name evil.example ")


@pytest.mark.parametrize(
    "text", ["", "a b", "http://x", "x:80", "*.", "a.*", "**", "-a", "a..b", "x" * 64, "é", "a\n"]
)
def test_patterns_are_checked(text: str) -> None:
    with pytest.raises(ConfigError, match="is not a host name"):
        host_pattern(text)


def test_names_of_a_node_count_if_they_can_be_host_names() -> None:
    names = ["Web-1", "web-1.global", "büro", "a b", "", "*", "*.example", "ends."]
    assert own_names(names) == {"web-1", "web-1.global", "ends"}


@pytest.mark.parametrize(
    ("host", "origin", "site", "accepted"),
    [
        ("127.0.0.1:4646", "", "none", "plain tls"),
        ("127.0.0.1:4646", "http://127.0.0.1:4646", "none", "plain"),
        ("localhost:4646", "http://localhost:4646", "same-origin", "plain"),
        ("[::1]:4646", "http://[::1]:4646", "none", "plain"),
        ("127.0.0.1:4646", "http://evil.example", "none", ""),
        ("127.0.0.1:4646", "http://127.0.0.1:8000", "none", ""),
        ("127.0.0.1:4646", "null", "none", ""),
        ("127.0.0.1:4646", "", "cross-site", ""),
        ("[", "http://[", "none", ""),
        ("a.example:4646", "http://a.example:4646", "none", ""),
        ("a.example:4646", "https://a.example:4646", "same-origin", "tls"),
        ("a.example:4646", "https://a.example", "none", ""),
    ],
)
def test_only_pages_of_the_agent_itself_are_accepted(host: str, origin: str, site: str, accepted: str) -> None:
    headers = {"host": host, "sec-fetch-site": site, "origin": origin}
    for name in ("plain", "tls"):
        error = error_of(check_origin, Request("PUT", "/", headers=headers, secure=name == "tls"))
        assert bool(error) == (name not in accepted)

"""ApiClient with a real server, and with services that are not agents."""

import itertools
import re
from base64 import b64encode
from collections.abc import Callable
from contextlib import suppress

import pytest
import trio

from moot.http.client.api import ApiClient, ApiError, EventFollower, Unreachable
from moot.http.messages import Request, Response
from tests.http.fakes import FakeApiAgent, three_servers
from tests.http.servers import RunningServer, serving, serving_api
from tests.support.pool import until
from tests.support.rpc import answering

OK = b"HTTP/1.0 200 OK\r\n\r\n"
EARLY_HINTS = b"HTTP/1.1 103 Early Hints\r\nLink: </x>\r\n\r\n"


async def in_thread[T](live: RunningServer, call: Callable[[ApiClient], T]) -> T:
    """Call the blocking client in a thread."""
    return await trio.to_thread.run_sync(call, ApiClient(f"http://{live.address}"))


async def test_names_arrive_unchanged(agent: FakeApiAgent, live: RunningServer) -> None:
    assert await in_thread(live, lambda api: api.join(["127.0.0.3", "a b&c=d/ä"])) == (2, "")
    await in_thread(live, lambda api: api.force_leave("s\udcff", prune=True))
    assert agent.fake.calls == [("join", "127.0.0.3", "a b&c=d/ä"), ("force_leave", "s\udcff", True)]


async def test_an_agent_describes_itself_and_leaves(agent: FakeApiAgent, live: RunningServer) -> None:
    assert (await in_thread(live, ApiClient.self_))["member"]["Name"] == "s1.global"
    summary = await in_thread(live, ApiClient.agent)
    assert (summary.name, summary.gossip_name, summary.pool) == ("s1", "s1.global", "nomad")
    assert summary.members == {"alive": 3}
    assert summary.http["requests"] == 2
    await in_thread(live, ApiClient.leave)
    assert agent.has_left
    assert (await live.request("PUT", "/v1/moot/leave")).json() == {"gossip_name": "s1.global"}


async def test_the_log_comes_line_by_line_regardless_of_framing() -> None:
    long = "x" * 3000
    agent = three_servers()
    async with serving_api(agent) as live, trio.open_nursery() as nursery:

        async def follow() -> None:
            lines = await in_thread(live, lambda api: list(itertools.islice(api.log([("log_level", "info")]), 3)))
            assert lines == ["one", long, "z\u00fcrich"]

        nursery.start_soon(follow)
        await until(lambda: bool(agent.followers))
        agent.log("info", f"one\n{long}\nz\u00fcrich")


async def test_an_error_has_the_status_and_the_body(live: RunningServer) -> None:
    with pytest.raises(ApiError, match=r"^moot does not serve this path; .* \(HTTP 404\)$"):
        await in_thread(live, lambda api: api.request("GET", "/nope"))
    with pytest.raises(ApiError, match=r"^missing node to force leave \(HTTP 400\)$") as caught:
        await in_thread(live, lambda api: api.force_leave(""))
    assert (caught.value.status, caught.value.body) == (400, "missing node to force leave")


@pytest.mark.parametrize("token", ["a\ud800", "\u20ac", "a\nb"])
def test_a_token_that_cannot_be_sent_is_refused(token: str) -> None:
    with pytest.raises(ValueError, match="the token must be printable ASCII"):
        ApiClient("http://127.0.0.1:1", token=token)


def test_a_name_that_cannot_be_sent_is_refused() -> None:
    with pytest.raises(ValueError, match="surrogates not allowed"):
        ApiClient("http://127.0.0.1:1").force_leave("a\ud800")


async def test_the_token_and_a_path_prefix_are_sent() -> None:
    async def note(request: Request) -> Response:
        return Response(f"{request.path}?{request.query.text} {request.headers.get('x-nomad-token')}".encode())

    async with serving(note) as live:
        api = ApiClient(f"http://{live.address}/behind/", token="secret")
        body = await trio.to_thread.run_sync(api.request, "GET", "/v1/status/peers", [("region", "e u")])
        assert body == b"/behind/v1/status/peers?region=e+u secret"
        assert (await in_thread(live, lambda api: api.request("GET", "/"))).endswith(b"None")


@pytest.mark.parametrize(
    ("login", "sent"),
    [
        ("ops:a%2F%C3%A9=", "ops:a/\u00e9=".encode()),
        ("ops:a@b:%ff+", b"ops:a@b:\xff+"),
        ("ops", b"ops:"),
        (":a", b":a"),
    ],
)
async def test_a_password_in_the_address_is_sent_as_nomad_sends_it(login: str, sent: bytes) -> None:
    async def note(request: Request) -> Response:
        return Response(f"{request.headers['authorization']}, {request.headers['x-nomad-token']}".encode())

    async with serving(note) as live:
        api = ApiClient(f"http://{login}@{live.address}", token="secret")
        assert await trio.to_thread.run_sync(api.request, "GET", "/") == b"Basic %s, secret" % b64encode(sent)
        assert api.url == f"http://{live.address}"


@pytest.mark.parametrize(
    ("response", "reason"),
    [
        (None, "timed out"),
        (b"", r"connection closed without a response.*Is that the agent's HTTP port\?"),
        (b"SSH-2.0-x\r\n", "the response is not HTTP"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n{", "the response is incomplete"),
        (EARLY_HINTS, "the response is incomplete"),
        (b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n", "is not HTTP"),
    ],
)
def test_a_service_without_http_is_an_error_that_says_what_happened(response: bytes | None, reason: str) -> None:
    with (
        answering(response or b"", silent=response is None) as (address, _),
        pytest.raises(Unreachable, match=reason),
    ):
        ApiClient(address, timeout=0.3 if response is None else 30).agent()


@pytest.mark.parametrize("read_size", [1, 7, 65_536])
def test_interim_responses_are_skipped(read_size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("moot.http.client.response.READ_SIZE", read_size)
    interim = b"HTTP/1.0 100 Continue\r\nContent-Length: 0\r\n\r\n" + EARLY_HINTS
    with answering(interim, OK, b"body") as (address, _):
        assert ApiClient(address).request("GET", "/") == b"body"
    with (
        answering(interim, b"HTTP/1.0 502 Bad Gateway\r\n\r\n") as (address, _),
        pytest.raises(ApiError, match=r"^Bad Gateway \(HTTP 502\)$"),
    ):
        ApiClient(address).request("GET", "/")


def test_interim_responses_count_towards_the_size_limit() -> None:
    with (
        answering(EARLY_HINTS * 10_000, OK, silent=True) as (address, _),
        pytest.raises(Unreachable, match="the response is not HTTP"),
    ):
        ApiClient(address).request("GET", "/")


async def test_interim_responses_do_not_extend_the_timeout(nursery: trio.Nursery) -> None:
    async def stall(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            for _ in range(100):
                await stream.send_all(EARLY_HINTS)
                await trio.sleep(0.05)

    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    nursery.start_soon(trio.serve_listeners, stall, [listener])
    api = ApiClient(f"127.0.0.1:{listener.socket.getsockname()[1]}", timeout=0.3)
    with pytest.raises(Unreachable, match="timed out"):
        await trio.to_thread.run_sync(api.agent)


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        (
            "http://127.41.0.9:1",
            r"^no agent answers at http://127.41.0.9:1 \(connection refused\)\. Start one with `moot",
        ),
        ("http://nobody.invalid:1", "host name is unknown"),
    ],
)
def test_an_address_without_an_agent_is_an_error_that_says_what_to_do(url: str, reason: str) -> None:
    with pytest.raises(Unreachable, match=reason) as caught:
        ApiClient(url).members()
    assert caught.value.status == 0


@pytest.mark.parametrize("url", ["ftp://x", "http://", "http://x:port", "http://x:99999", "", "unix:///x"])
def test_a_wrong_address_is_refused(url: str) -> None:
    with pytest.raises(ValueError, match="is not a valid agent address"):
        ApiClient(url)


@pytest.mark.parametrize(
    ("given", "url"),
    [
        ("10.0.0.1", "http://10.0.0.1:4646"),
        ("https://host.example", "https://host.example:4646"),
        ("[::1]:80/behind/", "http://[::1]:80/behind"),
    ],
)
def test_port_and_scheme_have_defaults(given: str, url: str) -> None:
    assert ApiClient(given).url == url


@pytest.mark.parametrize(
    "body", [b"hello", b"[1]", b"{" * 2_000_000, b'{"Data":5}', b'{"Data":"x"}', b'{"":' + b"[" * 9999], ids=len
)
def test_a_malformed_log_is_an_error(body: bytes) -> None:
    with answering(OK + body) as (address, _), pytest.raises(ApiError, match="the response is not a log"):
        list(ApiClient(address).log())


@pytest.mark.parametrize("body", [b"<html>", b"", b"[1, 2", b'"text"', b"\xff"])
def test_a_response_must_be_a_json_object(body: bytes) -> None:
    with answering(OK + body) as (address, _), pytest.raises(ApiError, match="does not speak the agent's API"):
        ApiClient(address).members()


@pytest.mark.parametrize(
    ("call", "body", "problem"),
    [
        (
            ApiClient.tags,
            b'{"name": "a", "tags": {"rack": 7}}',
            "/v1/moot/tags is invalid (Expected `str`, got `int`",
        ),
        (ApiClient.view, b"{}", "/v1/moot/view is invalid (Object missing required field `name`)"),
        (ApiClient.agent, b'{"version": "\xff"}', "/v1/moot/agent is invalid"),
        (ApiClient.keys, b'{"": ' + b"[" * 99_999, "/v1/moot/keys is invalid"),
        (ApiClient.members, b'{"Members": []}', "the response is not a member list"),
        (lambda api: api.join(["a"]), b'{"error": ""}', "missing required field `num_joined`"),
        (lambda api: list(api.query("q")), b'{"type": "ack"}\n', "missing required field `from`"),
        (lambda api: list(EventFollower(api)), b"data: [\n", "/v1/moot/events is invalid"),
    ],
    ids=["tags", "view", "agent", "keys", "members", "join", "query", "events"],
)
def test_a_response_of_the_wrong_shape_is_an_error_that_says_what_is_wrong(
    call: Callable[[ApiClient], object], body: bytes, problem: str
) -> None:
    with answering(OK + body) as (address, _), pytest.raises(ApiError, match=re.escape(problem)):
        call(ApiClient(address))

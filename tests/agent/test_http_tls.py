"""TLS and mutual TLS of the HTTP listener, with real certificates, real clients and bad ones."""

import contextlib
import shutil
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
import trio

from moot.common.errors import ConfigError
from moot.http.client.api import ApiClient, ApiError, Unreachable
from moot.http.client.environment import client_of
from moot.http.messages import Request, Response, Send, Stream
from moot.http.routes import build_app
from moot.http.server import App, Limits
from tests.cli.commands import moot
from tests.http.fakes import dev_agent
from tests.http.servers import GET, HOST, ResponseReader, RunningServer, exchange, read_to_end, serving
from tests.support.certificates import DAY, NOW, Authority, Pair
from tests.support.pool import PATIENCE, until

SHORT = Limits(handshake_timeout=1.0, linger_timeout=0.2)
BOTH = "NOMAD_CLIENT_CERT and NOMAD_CLIENT_KEY"
MIB = 1024 * 1024


async def echo(request: Request) -> Response:
    """Respond with the path and whether TLS was used."""
    return Response(f"{request.path} secure={request.secure}".encode() + request.body)


@dataclass
class TlsServer(RunningServer):
    """A running server with TLS."""

    authority: Authority

    def use(self, pair: Pair, *, verify: bool = False, version: str = "tls12") -> None:
        """Replace the certificate, as a reload does."""
        self.server.tls = self.authority.contexts(pair, verify_https_client=verify, tls_min_version=version).http

    def trusting(self) -> ssl.SSLContext:
        """A client's context."""
        return ssl.create_default_context(cafile=self.authority.ca_file)

    async def handshake(self, context: ssl.SSLContext | None = None) -> trio.SSLStream[trio.SocketStream]:
        stream = trio.SSLStream(
            await self.connect(), context or self.trusting(), server_hostname=HOST, https_compatible=True
        )
        try:
            await stream.do_handshake()
        except trio.BrokenResourceError:
            await trio.aclose_forcefully(stream)
            raise
        return stream

    async def hello(self, variables: dict[str, str], scheme: str = "https") -> bytes:
        """Send a request with moot's client, configured by these environment variables."""
        api = client_of(f"{scheme}://{self.address}", 10.0, variables)
        return await trio.to_thread.run_sync(api.request, "GET", "/hello")


@asynccontextmanager
async def serving_tls(
    folder: Path, application: App = echo, limits: Limits | None = None
) -> AsyncIterator[TlsServer]:
    """A server with a certificate for its address."""
    async with serving(application, limits) as plain:
        live = TlsServer(plain.server, plain.address, plain.bugs, Authority(folder))
        live.use(live.authority.issue("server", ips=[HOST]))
        yield live


async def ask(stream: trio.abc.Stream, request: bytes = GET) -> bytes:
    return (await exchange(stream, request)).body


@pytest.mark.slow
async def test_requests_and_responses_of_any_length_pass_and_the_end_is_announced(tmp_path: Path) -> None:
    body = bytes(range(256)) * 200

    async def repeat(request: Request) -> Response:
        return Response(f"secure={request.secure}".encode() + request.body * 100)

    async with serving_tls(tmp_path, repeat) as live:
        context = live.trusting()
        context.set_alpn_protocols(["h2", "http/1.1"])
        # without https_compatible, the client requires a close_notify at the end
        stream = trio.SSLStream(await live.connect(), context, server_hostname=HOST)
        request = f"PUT /x HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body
        for _ in range(2):
            assert await ask(stream, request) == b"secure=True" + body * 100
        assert stream.selected_alpn_protocol() == "http/1.1"
        await stream.send_all(b"GET / HTTP/1.0\r\n\r\n")
        assert (await read_to_end(stream)).endswith(b"secure=True")
        await stream.aclose()
        assert live.server.counters.connections == 1


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion:DeprecationWarning")
async def test_versions_below_the_minimum_are_refused(tmp_path: Path) -> None:
    async with serving_tls(tmp_path) as live:
        old = live.trusting()
        old.minimum_version = old.maximum_version = ssl.TLSVersion.TLSv1_1
        old.set_ciphers("ALL:@SECLEVEL=0")
        with pytest.raises(trio.BrokenResourceError):
            await live.handshake(old)
        live.use(live.authority.issue("server", ips=[HOST]), version="tls13")
        middle = live.trusting()
        middle.maximum_version = ssl.TLSVersion.TLSv1_2
        with pytest.raises(trio.BrokenResourceError):
            await live.handshake(middle)
        assert [peer for peer, _ in live.bugs] == ["127.0.0.1"] * 2
        assert live.server.counters.handshakes_failed == 2


async def test_a_plain_http_request_gets_an_explanation(tmp_path: Path) -> None:
    async with serving_tls(tmp_path) as live:
        async with await live.connect() as stream:
            await stream.send_all(GET)
            data = await read_to_end(stream)
        assert data.startswith(b"HTTP/1.1 400 Bad Request\r\n")
        assert data.endswith(b"\r\n\r\nClient sent an HTTP request to an HTTPS server.")
        with pytest.raises(ApiError, match="speaks TLS: use https://"):
            await live.hello({}, "http")
        async with await live.handshake() as other:
            assert await ask(other)


@pytest.mark.parametrize("junk", [b"\x16", b"\x16\x03\x01\xff\xff" + b"\xff" * 70_000, b"\0"])
async def test_junk_instead_of_a_handshake_ends_only_its_connection(tmp_path: Path, junk: bytes) -> None:
    async with serving_tls(tmp_path) as live, await live.handshake() as other:
        live.server.limits = SHORT  # for new connections
        async with await live.connect() as stream:
            with contextlib.suppress(trio.BrokenResourceError):  # the server may disconnect before the end
                await stream.send_all(junk)
                await read_to_end(stream)
        assert await ask(other)
        await until(lambda: len(live.server.connections) == 1)


async def test_handshakes_that_stall_or_trickle_time_out(tmp_path: Path) -> None:
    async with serving_tls(tmp_path, limits=SHORT) as live:
        async with await live.connect() as silent:
            assert await read_to_end(silent) == b""
        outgoing = ssl.MemoryBIO()
        half = live.trusting().wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname=HOST)
        with pytest.raises(ssl.SSLWantReadError):
            half.do_handshake()
        async with await live.connect() as slow:
            with contextlib.suppress(trio.BrokenResourceError):
                for octet in outgoing.read():
                    await slow.send_all(bytes([octet]))
                    await trio.sleep(0.01)
        await until(lambda: not live.server.connections)
        assert live.server.counters.timeouts == 2


async def test_a_client_that_does_not_read_is_disconnected(tmp_path: Path) -> None:
    async def huge(request: Request) -> Response:
        return Response(b"x" * (50 * MIB))

    async with serving_tls(tmp_path, huge, Limits(write_timeout=0.3)) as live, await live.handshake() as stream:
        await stream.send_all(GET)
        await until(lambda: not live.server.connections)
        assert live.server.counters.timeouts == 1


async def test_a_quiet_stream_outlasts_the_write_timeout(tmp_path: Path) -> None:
    async def write(send: Send) -> None:
        await trio.sleep(0.6)
        await send(b"at last")

    async def quiet(request: Request) -> Response:
        return Response(stream=Stream(write))

    async with serving_tls(tmp_path, quiet, Limits(write_timeout=0.3)) as live, await live.handshake() as stream:
        await stream.send_all(GET)
        assert b"at last" in await read_to_end(stream)


async def test_stopping_ends_idle_connections_and_handshakes(tmp_path: Path) -> None:
    limits = Limits(handshake_timeout=50, stop_timeout=50)
    async with (
        serving_tls(tmp_path, limits=limits) as live,
        await live.handshake() as idle,
        await live.connect() as silent,
    ):
        await ask(idle)
        await until(lambda: len(live.server.connections) == 2)
        with trio.fail_after(PATIENCE):
            await live.server.stop()
        assert await read_to_end(silent) == b""
        assert await read_to_end(idle) == b""


# mutual TLS


async def test_mutual_tls_admits_only_certificates_of_the_authority(tmp_path: Path) -> None:
    async with serving_tls(tmp_path) as live:
        live.use(live.authority.issue("server", ips=[HOST]), verify=True)
        member = live.authority.issue("member")
        stranger = Authority(tmp_path, "stranger").issue("stranger")
        expired = live.authority.issue("expired", life=(NOW - 9 * DAY, NOW - DAY))

        async def hello(pair: Pair) -> bytes:
            files = {"NOMAD_CLIENT_CERT": pair.cert_file, "NOMAD_CLIENT_KEY": pair.key_file}
            return await live.hello({"NOMAD_CACERT": live.authority.ca_file, **files})

        assert await hello(member) == b"/hello secure=True"
        for pair, message in (
            (Pair("", ""), "it requires a client certificate: NOMAD_CLIENT_CERT and NOMAD_CLIENT_KEY"),
            (stranger, "it rejected the client certificate"),
            (expired, "it rejected the client certificate"),
        ):
            with pytest.raises(Unreachable, match=message):
                await hello(pair)
        await until(lambda: live.server.counters.handshakes_failed >= 3)  # a client can see the alert first
        assert (live.server.counters.requests, live.server.counters.handshakes_failed) == (1, 3)
        assert {str(error) for _, error in live.bugs} == {
            "PEER_DID_NOT_RETURN_A_CERTIFICATE",
            "CERTIFICATE_VERIFY_FAILED",
        }


# reload


async def test_a_reload_changes_new_connections_and_interrupts_none(tmp_path: Path) -> None:
    reached, proceed = trio.Event(), trio.Event()

    async def application(request: Request) -> Response:
        if request.path == "/slow":
            reached.set()
            await proceed.wait()
        return await echo(request)

    async with serving_tls(tmp_path, application) as live, await live.handshake() as before:
        await before.send_all(GET.replace(b"hello", b"slow"))
        await reached.wait()
        live.use(live.authority.issue("server", ips=[HOST]))
        async with await live.handshake() as after:
            assert after.getpeercert()["serialNumber"] != before.getpeercert()["serialNumber"]
        live.server.tls = None
        async with await live.connect() as plain:
            assert await ask(plain) == b"/hello secure=False"
        proceed.set()
        assert (await ResponseReader(before).response()).body == b"/slow secure=True"


# moot's client


@pytest.mark.slow
async def test_the_client_explains_certificate_errors(tmp_path: Path) -> None:
    async with serving_tls(tmp_path) as live:
        trusted = {"NOMAD_CACERT": live.authority.ca_file}
        assert await live.hello(trusted) == b"/hello secure=True"
        with pytest.raises(Unreachable, match=r"not trusted: .*NOMAD_CACERT sets the CA file"):
            await live.hello({})
        assert await live.hello({"NOMAD_SKIP_VERIFY": "true"}) == b"/hello secure=True"
        live.use(live.authority.issue("server", names=["server.global.nomad"]))
        with pytest.raises(
            Unreachable, match=r"not trusted: .*mismatch.*NOMAD_TLS_SERVER_NAME sets the expected name"
        ):
            await live.hello(trusted)
        by_name = {"NOMAD_CACERT": live.authority.ca_file, "NOMAD_TLS_SERVER_NAME": "server.global.nomad"}
        assert await live.hello(by_name) == b"/hello secure=True"
        live.server.tls = None
        with pytest.raises(Unreachable, match="does not speak TLS: use http://"):
            await live.hello(trusted)


async def test_an_intermediate_authority_can_be_trusted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving_tls(tmp_path) as live:
        intermediate, sibling = (Authority(tmp_path, name, live.authority) for name in ("intermediate", "sibling"))
        live.use(intermediate.issue("server", ips=[HOST], chain=[intermediate]))
        assert await live.hello({"NOMAD_CACERT": intermediate.ca_file})
        with pytest.raises(Unreachable, match="not trusted"):
            await live.hello({"NOMAD_CACERT": sibling.ca_file})
        monkeypatch.setenv("SSL_CERT_FILE", intermediate.ca_file)
        assert await trio.to_thread.run_sync(ApiClient(f"https://{live.address}").request, "GET", "/hello")


async def test_all_files_of_a_folder_of_authorities_are_trusted(tmp_path: Path) -> None:
    async with serving_tls(tmp_path) as live:
        folder = tmp_path / "trusted"
        folder.mkdir()
        shutil.copy(live.authority.ca_file, folder / "any name")
        assert await live.hello({"NOMAD_CAPATH": str(folder)}) == b"/hello secure=True"


@pytest.mark.parametrize(
    ("tls", "message"),
    [
        ({"NOMAD_CACERT": "/gone"}, "NOMAD_CACERT: /gone: no such file or directory"),
        ({"NOMAD_CAPATH": "/gone"}, "NOMAD_CAPATH: /gone: no such file or directory"),
        ({"NOMAD_CACERT": "/dev/null"}, "NOMAD_CACERT: /dev/null: no certificate or crl found"),
        ({"NOMAD_CLIENT_CERT": "/dev/null"}, f"{BOTH} must be set together"),
        ({"NOMAD_CLIENT_KEY": "/dev/null"}, f"{BOTH} must be set together"),
        ({"NOMAD_CLIENT_CERT": "/gone", "NOMAD_CLIENT_KEY": "/gone"}, f"{BOTH}: /gone and /gone: no"),
        ({"NOMAD_CLIENT_CERT": "/dev/null", "NOMAD_CLIENT_KEY": "/dev/null"}, f"{BOTH}: /dev/null and /dev"),
    ],
)
def test_unusable_files_are_named(tls: dict[str, str], message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        client_of("https://127.0.0.1", 1.0, tls)
    assert str(caught.value).startswith(message)


async def test_commands_use_nomads_environment_variables(tmp_path: Path) -> None:
    async with serving_tls(tmp_path, build_app(dev_agent())) as live:
        live.use(live.authority.issue("server", names=["server.global.nomad"]), verify=True)
        member = live.authority.issue("member")
        command = partial(moot, "members", "--address", f"https://{live.address}")
        files = {"NOMAD_CLIENT_CERT": member.cert_file, "NOMAD_CLIENT_KEY": member.key_file}
        trust = {"NOMAD_CACERT": live.authority.ca_file, "NOMAD_TLS_SERVER_NAME": "server.global.nomad"}
        done = await trio.to_thread.run_sync(partial(command, **files, **trust))
        assert (done.returncode, "alive" in done.stdout) == (0, True), done
        done = await trio.to_thread.run_sync(partial(command, NOMAD_SKIP_VERIFY="true"))
        assert (done.returncode, done.stderr.count("it requires a client certificate")) == (1, 1)

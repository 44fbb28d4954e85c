"""Only the owner gets through a forwarded port, and no web page gets through to the port `http`."""

import os
import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.lab.cluster.status import Endpoint
from moot.lab.network.ports.forwarding import ReservedPorts
from moot.lab.network.ports.http_gate import HEAD_MAX, Forbidden, HttpGate
from moot.lab.network.ports.owner import OwnerCheck

MEMBERS = {"moot-2": {4646}, "127.77.0.2": {4646}}
EVIL = b"POST /v1/jobs HTTP/1.1\r\nHost: 127.77.0.1:4646\r\nOrigin: http://evil.example\r\n\r\n"
HARMLESS = [
    b"GET / HTTP/1.0\n\n",
    b"\r\nLIST /v1/secret HTTP/1.1\r\nHost: localhost\r\n\r\n",
    b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (len(EVIL), EVIL),
    b"PUT / HTTP/1.1\r\nHost: moot-2\r\nTransfer-Encoding: chunked\r\n\r\n%x;a=b\r\n%s\r\n0\r\nA: b\r\n\r\n"
    % (len(EVIL), EVIL),
    b"GET / HTTP/1.1\r\nHost: moot-2\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
]


def gate() -> HttpGate:
    return HttpGate(lambda: MEMBERS)


@pytest.mark.parametrize(
    ("host", "origin", "is_allowed"),
    [
        ("[::1]:4646", None, True),
        ("MOOT-2:4646", "http://moot-2:4646", True),
        ("localhost:8000", "http://localhost:8000", True),
        ("127.77.0.1:4646", "http://127.77.0.2:4646", True),
        ("127.77.0.1:4646", "http://moot-2:4646", True),
        ("evil.example:4646", None, False),
        ("evil.example:4646", "http://evil.example:4646", False),
        ("moot-2.evil.example", None, False),
        ("127.77.0.1:4646", "null", False),
        ("127.77.0.1:4646", "http://127.77.0.2", False),
        ("127.77.0.1:4646", "http://[", False),
        ("127.77.0.1:4646", "http://localhost:8000", False),
        ("127.77.0.1:4646", "http://127.77.0.2:8000", False),
    ],
)
def test_host_and_origin(host: str, origin: str | None, is_allowed: bool) -> None:
    headers = f"Host: {host}\r\n" + (f"origin:{origin}\r\n" if origin else "")
    request = f"GET / HTTP/1.1\r\n{headers}\r\n".encode()
    if is_allowed:
        assert gate().admit(request) == request
    else:
        with pytest.raises(Forbidden):
            gate().admit(request)


@given(st.lists(st.sampled_from(HARMLESS), max_size=4), st.integers(1, 40))
def test_at_most_the_method_of_a_forbidden_request_passes_after_any_others(before: list[bytes], size: int) -> None:
    connection = gate()

    def send(data: bytes) -> Iterator[bytes]:
        return (connection.admit(data[start : start + size]) for start in range(0, len(data), size))

    assert b"".join(send(b"".join(before))) == b"".join(before)
    passed: list[bytes] = []
    with pytest.raises(Forbidden):
        passed.extend(send(EVIL))
    assert b"POST ".startswith(b"".join(passed))


@pytest.mark.parametrize("data", [b"ruok", b"hello world", b"PING\r\n", b"*1\r\n$4\r\nPING\r\n"])
def test_the_first_words_of_other_protocols_are_not_held_back(data: bytes) -> None:
    assert gate().admit(data) == data


@pytest.mark.parametrize("data", [b"\x16\x03\x01", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", HARMLESS[-1] + b"\x81\x80"])
def test_other_protocols_pass_unread(data: bytes) -> None:
    connection = gate()
    assert connection.admit(data) + connection.admit(EVIL) == data + EVIL


def test_an_endless_request_line_is_refused() -> None:
    with pytest.raises(Forbidden, match="too long"):
        gate().admit(b"GET /" + b"a" * HEAD_MAX)


@pytest.fixture
def check() -> Iterator[OwnerCheck]:
    with closing(OwnerCheck()) as check:
        yield check


@pytest.mark.linux
@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_INET6])
@pytest.mark.parametrize("end", ["close", "reset"])
def test_a_connection_has_an_owner_only_while_it_is_open(
    check: OwnerCheck, family: socket.AddressFamily, end: str
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket(family) as client:
        host, port = server.getsockname()
        client.connect((host if family is socket.AF_INET else f"::ffff:{host}", port))
        accepted, peer = server.accept()
        with accepted:
            client.shutdown(socket.SHUT_WR)
            assert check.is_owner(peer, (host, port))
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", end == "reset", 0))
            client.close()
            assert not check.is_owner(peer, (host, port))
        assert not check.is_owner((host, port), (host, 1))  # only a listener is there


@pytest.mark.linux
def test_a_connection_of_another_user_has_another_owner(check: OwnerCheck, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(check, "_user", os.geteuid() + 1)  # without root, a test cannot become another user
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        assert not check.is_owner(client.getsockname(), server.getsockname())


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has namespaces")
async def test_a_forwarded_port_stays_reserved_while_nothing_listens() -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with closing(ReservedPorts(Endpoint("127.0.0.1", {"http": port}))) as reserved:
        address = "127.0.0.1", reserved.ports[port]
        for _ in range(2):  # before the member's first start, and after its exit
            for host in ("127.0.0.1", "0.0.0.0"):
                with pytest.raises(OSError, match="in use"):
                    socket.create_server((host, address[1]))
            with socket.socket() as other:  # once it is bound, Linux would also let it listen with SO_REUSEPORT
                other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                with pytest.raises(OSError, match="in use"):
                    other.bind(address)
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(address)
            async with reserved.listen(port) as listener:
                with socket.create_connection(address):
                    await (await listener.accept()).aclose()

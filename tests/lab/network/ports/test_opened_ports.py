"""The ports that a member opens by itself, as for a job, are forwarded while they listen."""

import json
import socket
from pathlib import Path

import pytest

from tests.cli.commands import moot
from tests.support.processes import TIMEOUT, until

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder", "user_namespaces")]
ECHO = """
import socket, sys, threading

def echo(connection):
    while data := connection.recv(1000):
        if data == b"close":
            listeners[1].shutdown(socket.SHUT_RDWR)
        connection.sendall(data)

def serve(listener):
    while True:
        threading.Thread(target=echo, args=[listener.accept()[0]]).start()

addresses = [(sys.argv[1], 18080), (sys.argv[1], 18081), ("0.0.0.0", 18082), ("127.0.0.1", 18083), ("0.0.0.0", 18084)]
listeners = [socket.create_server(address) for address in addresses]
for listener in listeners:
    threading.Thread(target=serve, args=[listener]).start()
"""


def test_ports_are_forwarded_while_they_listen_and_refuse_web_pages(tmp_path: Path) -> None:
    (tmp_path / "echo.py").write_text(ECHO)
    recipe = tmp_path / "echo.toml"
    recipe.write_text('command = "$python $here/echo.py $host"\nports = { http = 18080, gossip = 18084 }')
    up = moot("cluster", "up", "1", "--program", str(recipe), "--detach", "--json")
    try:
        host = json.loads(up.stdout)["agents"][0]["gossip"].partition(":")[0]

        def is_open(port: int) -> bool:
            with socket.socket() as probe:
                return probe.connect_ex((host, port)) == 0

        def admits(port: int, origin: str) -> bool:
            with socket.create_connection((host, port), TIMEOUT) as client:
                client.sendall(f"GET / HTTP/1.1\r\nHost: {host}:{port}\r\nOrigin: http://{origin}\r\n\r\n".encode())
                return client.recv(1000).startswith(b"GET")

        until(lambda: is_open(18081) and is_open(18082), "both ports are forwarded")
        assert not is_open(18083)
        assert not is_open(18084)
        assert admits(18081, f"{host}:18082")
        assert not admits(18081, "evil.example")
        assert not admits(18080, f"{host}:18081")  # a job's page must not reach the program that runs it

        with socket.create_connection((host, 18081), TIMEOUT) as client:
            client.sendall(b"close")
            assert client.recv(1000) == b"close"
            until(lambda: not is_open(18081), "the port is no longer forwarded")
            client.sendall(b"!")
            assert client.recv(1000) == b"!"
        moot("chaos", "kill", "1")
        assert not is_open(18082)
    finally:
        moot("cluster", "down")

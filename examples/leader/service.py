"""A small service that elects a leader: the member with the first name among those that are alive.

Members send each other heartbeats over UDP. `GET /status` shows the members that are alive, and this member's role.
Without --quorum, each side of a partition elects its own leader.
"""

import argparse
import json
import socket
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

HEARTBEAT_INTERVAL = 0.1
TIMEOUT = 2.0
"""A member counts as dead after this many seconds without a heartbeat."""
LEASE = 1.0
"""With --quorum, a leader steps down after this many seconds without a majority, before the others replace it."""

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--name", required=True)
parser.add_argument("--host", required=True)
parser.add_argument("--port", type=int, required=True, help="the UDP port for heartbeats")
parser.add_argument("--http-port", type=int, required=True)
parser.add_argument("--cluster", required=True, help="HOST:PORT of all members, joined by commas")
parser.add_argument("--quorum", action="store_true", help="lead only while a majority is in touch")
options = parser.parse_args()

cluster = [(host, int(port)) for host, port in (address.split(":") for address in options.cluster.split(","))]
last_heard: dict[str, float] = {}
heartbeats = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
heartbeats.bind((options.host, options.port))


def send_heartbeats() -> None:
    while True:
        for address in cluster:
            with suppress(OSError):  # the member is unreachable
                heartbeats.sendto(options.name.encode(), address)
        time.sleep(HEARTBEAT_INTERVAL)


def receive_heartbeats() -> None:
    while True:
        last_heard[heartbeats.recv(100).decode(errors="replace")] = time.monotonic()


def heard_within(seconds: float) -> list[str]:
    return sorted(name for name, at in last_heard.copy().items() if time.monotonic() - at < seconds)


def role() -> str:
    if heard_within(TIMEOUT)[:1] != [options.name]:
        return "follower"
    if options.quorum and len(heard_within(LEASE)) <= len(cluster) / 2:
        return "follower"
    return "leader"


class StatusHandler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = json.dumps({"members": heard_within(TIMEOUT), "role": role()}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Do not log each request."""


threading.Thread(target=send_heartbeats, daemon=True).start()
threading.Thread(target=receive_heartbeats, daemon=True).start()
ThreadingHTTPServer((options.host, options.http_port), StatusHandler).serve_forever()

"""A small service that elects a leader: the member with the first name among those that are alive.

Members send each other heartbeats over UDP. `GET /status` shows the members that are alive, and this member's role.
Without --quorum, each side of a partition elects its own leader.

With --quorum, a member leads only while a majority votes for it. Hearing from a majority would not be enough: if only
the heartbeats from member 1 to member 2 are lost, both still hear from a majority, and each comes first in its list.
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
"""A vote is valid for this many seconds. Until then, the voter votes for no other member."""

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--name", required=True)
parser.add_argument("--host", required=True)
parser.add_argument("--port", type=int, required=True, help="the UDP port for heartbeats")
parser.add_argument("--http-port", type=int, required=True)
parser.add_argument("--cluster", required=True, help="HOST:PORT of all members, joined by commas")
parser.add_argument("--quorum", action="store_true", help="lead only with the votes of a majority")
options = parser.parse_args()

cluster = [(host, int(port)) for host, port in (address.split(":") for address in options.cluster.split(","))]
last_heard: dict[str, float] = {}
votes: dict[str, float] = {}
"""For each voter, when this member sent the heartbeat that got the vote. So a delay cannot extend a vote."""
udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
udp.bind((options.host, options.port))


def send(kind: str, heartbeat_time: float, address: tuple[str, int]) -> None:
    with suppress(OSError):  # the member is unreachable
        udp.sendto(json.dumps([kind, options.name, heartbeat_time]).encode(), address)


def send_heartbeats() -> None:
    while True:
        for address in cluster:
            send("heartbeat", time.monotonic(), address)
        time.sleep(HEARTBEAT_INTERVAL)


def receive() -> None:
    voted_for, voted_at = None, time.monotonic()  # this member may have voted just before a restart
    while True:
        packet, address = udp.recvfrom(1000)
        try:
            kind, sender, heartbeat_time = json.loads(packet)
        except TypeError, ValueError:
            continue
        if kind == "vote":
            votes[sender] = max(heartbeat_time, votes.get(sender, heartbeat_time))
            continue
        now = last_heard[sender] = time.monotonic()
        if recent(last_heard, TIMEOUT)[:1] == [sender] and (sender == voted_for or now - voted_at > LEASE):
            voted_for, voted_at = sender, now
            send("vote", heartbeat_time, address)


def recent(times: dict[str, float], seconds: float) -> list[str]:
    return sorted(name for name, at in times.copy().items() if time.monotonic() - at < seconds)


def role() -> str:
    if options.quorum:
        return "leader" if len(recent(votes, LEASE)) > len(cluster) / 2 else "follower"
    return "leader" if recent(last_heard, TIMEOUT)[:1] == [options.name] else "follower"


class StatusHandler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = json.dumps({"members": recent(last_heard, TIMEOUT), "role": role()}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Do not log each request."""


threading.Thread(target=send_heartbeats, daemon=True).start()
threading.Thread(target=receive, daemon=True).start()
ThreadingHTTPServer((options.host, options.http_port), StatusHandler).serve_forever()

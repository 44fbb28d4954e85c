"""A threaded web service that caches the rows of a shared database, and invalidates them with user events.

    python cache.py --name a --http-port 8001
    python cache.py --name b --http-port 8002
    curl -X PUT -d blue 127.0.0.1:8001/keys/sky
    curl 127.0.0.1:8002/keys/sky

An invalidation almost always arrives within a second, but is not confirmed. A real cache should also expire entries.
"""

import argparse
import json
import signal
import sqlite3
import threading
import time
import uuid
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import moot

KEY_LENGTH_MAX = 100
"""A user event is small, and must have room for the key."""

parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("--name", required=True)
parser.add_argument("--host", default="127.0.0.1", help="the IPv4 address to listen on")
parser.add_argument("--http-port", type=int, default=8000)
parser.add_argument("--join", action="append", help="the gossip address of a member; by default, this host")
parser.add_argument("--database", default="cache.sqlite", help="the file that all members share")
options = parser.parse_args()

cache: dict[str, bytes | None] = {}
lock = threading.Lock()
"""Keeps an invalidation from slipping between reading a row and caching it."""


def execute(statement: str, *parameters: str | bytes) -> bytes | None:
    """Run an SQL statement, and return the first value of its result."""
    with closing(sqlite3.connect(options.database, timeout=30, isolation_level=None)) as database:
        row = database.execute(statement, parameters).fetchone()
    return row[0] if row else None


def read(key: str) -> bytes | None:
    with lock:
        if key not in cache:
            cache[key] = execute("SELECT value FROM entries WHERE key = ?", key)
        return cache[key]


def write(key: str, value: bytes) -> None:
    execute("REPLACE INTO entries VALUES (?, ?)", key, value)
    with lock:
        cache.pop(key, None)
    # Equal events that two members send at the same time count as one, so make each event unique.
    while True:
        try:
            return me.send_event("invalidate", f"{uuid.uuid4()} {key}")
        except moot.TooManyEvents:  # gossip is behind
            time.sleep(1)


def follow_invalidations() -> None:
    for event in me.events():
        with lock:
            match event:
                case moot.UserEvent("invalidate", payload):
                    cache.pop(payload.decode(errors="replace").partition(" ")[2], None)
                case moot.EventsLost():
                    cache.clear()


def follow_members() -> None:
    """A member that joins or comes back may have changed rows while its events could not reach this one."""
    for event in me.watch():
        if event.change == moot.Change.JOINED:
            with lock:
                cache.clear()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/members":
            self.reply(200, json.dumps({member.name: member.status for member in me.members()}).encode())
        elif (key := self.key()) and (value := read(key)) is not None:
            self.reply(200, value)
        else:
            self.reply(404)

    def do_PUT(self) -> None:
        if key := self.key():
            write(key, self.rfile.read(int(self.headers.get("Content-Length", 0))))
        self.reply(200 if key else 404)

    def key(self) -> str | None:
        key = self.path.removeprefix("/keys/")
        return key if key != self.path and len(key) <= KEY_LENGTH_MAX else None

    def reply(self, status: int, body: bytes = b"") -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Do not log each request."""


signal.signal(signal.SIGTERM, signal.default_int_handler)  # leave the pool, as on Ctrl-C
execute("CREATE TABLE IF NOT EXISTS entries (key TEXT PRIMARY KEY, value BLOB)")
membership = moot.member(options.name, bind=options.host, join=options.join or [options.host])
with suppress(KeyboardInterrupt), membership as me:
    threading.Thread(target=follow_invalidations, daemon=True).start()
    threading.Thread(target=follow_members, daemon=True).start()
    with ThreadingHTTPServer((options.host, options.http_port), Handler) as server:
        server.serve_forever()

"""A worker that sends mail while it holds a lease in Valkey. The workers know each other only through Valkey.

`GET /status` shows the registered workers, and this one's role. `POST /mail` succeeds only on the lease's holder.
With --keep-lease, a worker has a bug: while it cannot reach Valkey, it assumes that it still holds the lease.
"""

import argparse
import json
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from math import inf

LEASE = 2
"""A lease and a registration expire after this many seconds."""
RENEW_INTERVAL = 0.2
RENEW = """
local name, seconds = ARGV[1], ARGV[2]
redis.call('SET', 'worker:' .. name, name, 'EX', seconds)
if (redis.call('GET', 'lease') or name) == name then redis.call('SET', 'lease', name, 'EX', seconds) end
local workers = redis.call('MGET', unpack(redis.call('KEYS', 'worker:*')))
return cjson.encode({holder = redis.call('GET', 'lease'), workers = workers})
"""
"""Registers a worker, and takes or extends the lease unless another worker holds it. Valkey runs this atomically."""

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--name", required=True)
parser.add_argument("--host", required=True)
parser.add_argument("--port", type=int, required=True)
parser.add_argument("--valkey", required=True, help="the host of the Valkey server")
parser.add_argument("--keep-lease", action="store_true", help="turn on the bug")
options = parser.parse_args()

workers: list[str] = []
holds_until = 0.0


def evaluate(script: str, *arguments: str) -> bytes:
    """Run a Lua script in Valkey, and return the line that it produces. Raises OSError."""
    words = ["EVAL", script, "0", *arguments]
    request = f"*{len(words)}\r\n" + "".join(f"${len(word.encode())}\r\n{word}\r\n" for word in words)
    with socket.create_connection((options.valkey, 6379), timeout=1) as connection:
        connection.sendall(request.encode())
        with connection.makefile("rb") as response:
            if not (header := response.readline()).startswith(b"$"):
                raise ConnectionError(header)
            return response.readline()


def keep_renewing() -> None:
    global workers, holds_until
    while True:
        asked_at = time.monotonic()  # Valkey starts the lease later, so this worker always stops in time
        try:
            state = json.loads(evaluate(RENEW, options.name, str(LEASE)))
        except OSError, ValueError:
            workers = [options.name]
        else:
            expiry = inf if options.keep_lease else asked_at + LEASE
            holds_until = expiry if state["holder"] == options.name else 0.0
            workers = state["workers"]
        time.sleep(RENEW_INTERVAL)


def is_active() -> bool:
    return time.monotonic() < holds_until


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.respond(200, {"members": workers, "role": "active" if is_active() else "standby"})

    def do_POST(self) -> None:
        self.respond(200 if is_active() else 503, {})

    def respond(self, status: int, document: object) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())

    def log_message(self, *_: object) -> None:
        """Do not log each request."""


threading.Thread(target=keep_renewing, daemon=True).start()
ThreadingHTTPServer((options.host, options.port), Handler).serve_forever()

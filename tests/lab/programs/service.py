"""A tiny service for the tests of recipes: `service.py NAME HOST PORT [PEER...]`.

It writes a heartbeat file into a shared folder, and lists the members whose files are recent.
"""

import json
import os
import signal
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

SHARED = Path(os.environ["SHARED"])
STORED = Path("stored")
FAILED_AFTER = 1.0


def tags_of(member: str) -> dict[str, str]:
    """What a member has stored is also its tag, but only in its own list. A check of tags must notice that."""
    return {"stored": STORED.read_text()} if member == sys.argv[1] and STORED.exists() else {}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        if (SHARED / "denial").exists():
            self.respond(int((SHARED / "denial").read_text()), '{"members": []}')
        elif self.path in ("/members", "/clients"):
            folder = SHARED if self.path == "/members" else SHARED / "clients"
            ages = {path.stem: time.time() - path.stat().st_mtime for path in sorted(folder.glob("*.beat"))}
            members = [{"id": name, "up": age < FAILED_AFTER, "tags": tags_of(name)} for name, age in ages.items()]
            self.respond(200, json.dumps({"members": members}))
        elif self.path == "/peers":
            self.respond(200, json.dumps({"peers": sys.argv[4:]}))
        elif self.path == "/stored" and STORED.exists():
            self.respond(200, STORED.read_text())
        else:
            self.respond(404, "no such thing")

    def do_PUT(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/refuse":
            self.respond(500, f"cannot replace {STORED.read_text()} with {body.decode()}")
        else:
            STORED.write_bytes(body)
            self.respond(200, "")

    def respond(self, status: int, body: str) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


if __name__ == "__main__":
    # Die of the signal. After a KeyboardInterrupt, Python may abort or exit with 1 if a thread is handling a request.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    server = ThreadingHTTPServer((sys.argv[2], int(sys.argv[3])), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while True:
        (SHARED / f"{sys.argv[1]}.beat").touch()
        time.sleep(0.05)

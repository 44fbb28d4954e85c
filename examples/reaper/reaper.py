"""Forces out the servers that its own agent lists as failed. Run it on a server's host, as from cron."""

import json
import os
import sys
from urllib.request import Request, urlopen


def ask(path: str, method: str = "GET") -> bytes:
    token = {"X-Nomad-Token": os.environ.get("NOMAD_TOKEN", "")}
    request = Request(f"{os.environ['NOMAD_ADDR']}/v1/agent/{path}", headers=token, method=method)
    with urlopen(request, timeout=10) as response:
        return bytes(response.read())


servers = [each for each in json.loads(ask("members"))["Members"] if each["Status"] != "left"]
failed = [each["Name"] for each in servers if each["Status"] == "failed"]
# If most servers seem to have failed, it is more likely that this one is cut off.
if 2 * len(failed) < len(servers) or "--naive" in sys.argv:
    for name in failed:
        ask(f"force-leave?node={name}", "PUT")

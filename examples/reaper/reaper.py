"""Forces out the servers whose processes have ended. Run it on a server's host, as from cron.

A server that is only cut off is listed as failed too, even on the majority's side. So this also requires that the
server's host refuses a connection. It must leave a dark host alone: from here, a host without power looks like one
behind a partition, so only your inventory or a person can tell that it is gone.

A firewall that rejects connections, instead of dropping them, makes a running server look dead.
"""

import json
import os
import socket
import sys
from urllib.request import Request, urlopen


def ask(path: str, method: str = "GET") -> bytes:
    token = {"X-Nomad-Token": os.environ.get("NOMAD_TOKEN", "")}
    request = Request(f"{os.environ['NOMAD_ADDR']}/v1/agent/{path}", headers=token, method=method)
    with urlopen(request, timeout=10) as response:
        return bytes(response.read())


def is_refused(host: str, port: int) -> bool:
    """Whether the host answers that nothing listens on the port. A timeout or a missing route proves nothing."""
    try:
        socket.create_connection((host, port), timeout=2).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return False


servers = [each for each in json.loads(ask("members"))["Members"] if each["Status"] != "left"]
failed = [each for each in servers if each["Status"] == "failed"]
# If most servers seem to have failed, it is more likely that this one is cut off.
has_majority = 2 * len(failed) < len(servers)
for server in failed:
    if "--naive" in sys.argv or (has_majority and is_refused(server["Addr"], server["Port"])):
        ask(f"force-leave?node={server['Name']}", "PUT")

"""The 404 responses for the paths of Nomad's API that moot does not serve."""

from collections.abc import Container
from typing import Final

NO_WORKLOADS: Final = "moot runs no jobs, and serves only Nomad's agent API (see /v1/moot/openapi)."
ALTERNATIVES: Final = {
    "/v1/agent/keyring": "moot does not serve Nomad's keyring API; use `moot keys` instead.",
    "/v1/agent/reload": "moot does not reload over HTTP; send SIGHUP to the agent instead.",
    "/v1/operator/raft": "moot has no Raft; /v1/status/peers lists the servers of a region.",
    "/v1/operator/autopilot": "moot has no autopilot; use /v1/agent/health or `moot why` instead.",
    "/v1/event/stream": "moot does not serve Nomad's event stream; use `moot events` or /v1/moot/events instead.",
    "/v1/acl": "moot has no ACL system; set an access token with moot.token_file or MOOT_TOKEN instead.",
    "/v1/nodes": "moot does not register client nodes; `moot members` lists the servers.",
    "/ui": "moot does not serve Nomad's web UI; `moot ui` shows the pool in a browser.",
    "/v1/jobs": NO_WORKLOADS,
    "/v1/job": NO_WORKLOADS,
    "/v1/allocations": NO_WORKLOADS,
    "/v1/allocation": NO_WORKLOADS,
}
"""One sentence for each of these paths, and for the paths below it."""
UNKNOWN: Final = "moot does not serve this path; /v1/moot/openapi lists the paths that it serves."


def not_served(path: str, served: Container[str]) -> str:
    """The body of a 404 response: one sentence, which names the alternative if there is one."""
    if (versioned := f"/v1{path}") in served:
        return f"moot serves this path at {versioned}."
    for known, sentence in ALTERNATIVES.items():
        if path == known or path.startswith(f"{known}/"):
            return sentence
    return UNKNOWN

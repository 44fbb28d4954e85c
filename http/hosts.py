"""Protection against cross-site requests and DNS rebinding.

In DNS rebinding, an attacker serves a page from `evil.example` and then points that name at the agent, so that the
browser treats the agent as the page's origin. The agent therefore serves only requests addressed to an IP address,
`localhost` or a known name. Over TLS any name is accepted, because the browser checks it against the certificate.
"""

import ipaddress
import re
from collections.abc import Collection, Iterable

from moot.common.errors import ConfigError
from moot.http.messages import HttpError, Request, cache_if_short

LABEL = r"[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?"
PATTERN = re.compile(rf"\*|(\*\.)?{LABEL}(\.{LABEL})*\.?")
HOST = re.compile(r"(?:\[(?P<ipv6>[0-9A-Fa-f:.]+)(?:%[\w.-]+)?\]|(?P<name>[^\s:\[\]@/?#]+))(?::[0-9]*)?")


def host_pattern(text: str) -> str:
    """Parse a host pattern: `name.example`, `*.example` for its subdomains, or `*`. Raises ConfigError."""
    pattern = text.lower()
    if len(pattern) > 254 or not PATTERN.fullmatch(pattern):
        raise ConfigError(f"{text!r} is not a host name; use a form such as nomad.example, *.example or *")
    return pattern.removesuffix(".")


def own_names(names: Iterable[str]) -> frozenset[str]:
    """Convert a node's names to host patterns, skipping any that are not valid host names."""
    return frozenset(host_pattern(name) for name in names if "*" not in name and PATTERN.fullmatch(name.lower()))


def check_host(request: Request, patterns: Collection[str] = ()) -> None:
    """Raises HttpError if the Host header contains a name that is not allowed."""
    host = request.headers.get("host", "")
    if request.secure or not host or is_local(host):
        return
    parts = HOST.fullmatch(host)
    name = parts["name"].lower().removesuffix(".") if parts and parts["name"] else ""
    suffixes = tuple(pattern.removeprefix("*") for pattern in patterns if pattern.startswith("*"))
    if name and (name in patterns or name.endswith(suffixes)):
        return
    safe = "".join(char for char in host[:100] if "!" <= char <= "~")
    raise HttpError(
        403, f"the host name {safe} is not allowed; use the agent's IP address, or list the name in moot.http_hosts"
    )


def check_origin(request: Request) -> None:
    """Raises HttpError if a web page on another site sent the request.

    Browsers send Origin with every state-changing request. Over plain HTTP, the page must have come from
    an IP address or `localhost`, because any other name is open to DNS rebinding.
    """
    host = request.headers.get("host", "").lower()
    origin = request.headers.get("origin", "").lower()
    if request.secure:
        own = [f"https://{host}"]
    elif is_local(host):
        own = [f"http://{host}", f"https://{host}"]
    else:
        own = []
    is_own_site = request.headers.get("sec-fetch-site", "none") in ("same-origin", "none")
    if not is_own_site or (origin and origin not in own):
        raise HttpError(403, "requests from other sites are refused")


@cache_if_short
def is_local(host: str) -> bool:
    """Whether the value of a Host header is an IP address or a name that always means this machine."""
    parts = HOST.fullmatch(host)
    name = (parts["ipv6"] or parts["name"]).lower().removesuffix(".") if parts else ""
    try:
        return name == "localhost" or name.endswith(".localhost") or bool(ipaddress.ip_address(name))
    except ValueError:
        return False

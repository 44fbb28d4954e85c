"""Address templates, such as `{{ GetInterfaceIP "eth0" }}`.

Nomad evaluates these with go-sockaddr, which has a whole language of filters. moot supports its two common functions.
"""

import re
from typing import Final

from moot.gossip.net.interfaces import interface_addresses, usable_addresses

TEMPLATE: Final = re.compile(r"\{\{-?(.*?)-?\}\}", re.DOTALL)
INTERFACE_IP: Final = re.compile(r'GetInterfaceIP\s+(?:"([^"]*)"|`([^`]*)`)')
SUPPORTED: Final = '{{ GetInterfaceIP "NAME" }} and {{ GetPrivateIP }}'


def expand_templates(text: str) -> str:
    """Replace each template with an IP address of this host. Raises ValueError."""
    expanded = TEMPLATE.sub(_evaluate, text)
    if "{{" in expanded:
        raise ValueError("has an address template without its closing }}")
    return expanded


def _evaluate(template: re.Match[str]) -> str:
    action = template[1].strip()
    if action == "GetPrivateIP":
        ip = _private_ip()
    elif call := INTERFACE_IP.fullmatch(action):
        ip = _interface_ip(call[1] or call[2] or "")
    else:
        raise ValueError(f"has the unsupported address template {template[0]}; moot supports only {SUPPORTED}")
    is_before_port = template.string.startswith(":", template.end())
    return f"[{ip}]" if is_before_port and ":" in ip else ip


def _private_ip() -> str:
    private = [ip for ip in usable_addresses() if not ip.is_global]
    if not private:
        raise ValueError("uses GetPrivateIP, but this host has no private IP address")
    return str(private[0])


def _interface_ip(name: str) -> str:
    """As in Nomad, IPv4 and larger networks come first, and `name` may be a regular expression."""
    entries = [entry for entry in interface_addresses() if not entry.ip.is_link_local]
    try:
        found = [entry for entry in entries if entry.name == name]
        found = found or [entry for entry in entries if re.search(name, entry.name)]
    except re.error as error:
        raise ValueError(f"has an invalid interface pattern {name}: {error}") from None
    if not found:
        names = ", ".join(dict.fromkeys(entry.name for entry in entries))
        raise ValueError(f"names the interface {name}, but on this host only these have an IP address: {names}")
    return str(min(found, key=lambda entry: entry.size_rank).ip)

"""Text for terminals and logs."""

import re
from collections.abc import Mapping
from typing import Any, Final

JOIN_HINTS: Final = {
    "--address|--bind": "",  # the error already contains advice
    "lookup |failed to resolve ": "check the name, or use an IP address",
    "invalid msgtype|state is not encrypted": "check the key and the port; the default gossip port is 4648, or 7946"
    " for serf agents",
    "crypt": "check the key, which all agents of a pool share; a keyring file overrides --encrypt",
    "is not a server": 'to join Serf or Consul agents, use --pool serf, or pool="serf" in Python',
    "is in a nomad pool|this is a moot agent": 'use --pool nomad, or pool="nomad" in Python',
    "speaks delegate protocol 0": "the peer uses memberlist without Serf, as Alertmanager does; moot cannot join it",
    "speaks (delegate )?protocol": "the two agents have no common protocol version",
    "connection refused": "start the other agent first; an agent with --retry-join keeps trying",
    "i/o timeout|no route to host|unreachable": "check the address and the firewalls",
    "eof|connection reset|connection broken|broken pipe": "check --label and --encrypt, and the"
    " log of the other agent",
}
"""Hints for failed joins, by error pattern. DNS errors come first, since a host name may match other patterns."""


def printable(text: str) -> str:
    """Make untrusted text safe to print by escaping control characters and lone surrogates, as in `\\x1b`."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


def printable_lines(text: str) -> str:
    """Like `printable`, but keep line feeds and tabs."""
    return re.sub(r"[^\n\t]+", lambda match: printable(match[0]), text)


def address_of(member: Mapping[str, Any]) -> str:
    """Format the gossip address in an entry of /v1/agent/members as `ip:port`."""
    host = member["Addr"]
    return f"{f'[{host}]' if ':' in host else host}:{member['Port']}"


def tag_text(tags: dict[str, str]) -> str:
    """Format tags as `a=1,b=2`, sorted by name."""
    return ",".join(f"{key}={value}" for key, value in sorted(tags.items()))


def count(number: int, noun: str, plural: str = "") -> str:
    """Format a number with its noun: `1 member`, `2 members`."""
    return f"{number} {noun if number == 1 else plural or noun + 's'}"


def join_hint(error: str) -> str:
    """Suggest a fix for a join error. Returns an empty string if no hint matches."""
    return next((advice for pattern, advice in JOIN_HINTS.items() if re.search(pattern, error, re.IGNORECASE)), "")


def with_join_hint(error: str) -> str:
    """Append a suggested fix to a join error, if there is one."""
    hint = join_hint(error)
    return f"{error}. Hint: {hint}" if hint else error


def natural(name: str) -> list[tuple[int, str]]:
    """A sort key that puts node-2 before node-10."""
    parts = re.findall(r"([0-9]{1,100})|([^0-9]+)", name)  # `int` refuses very long numbers
    return [(int(digits or -1), text) for digits, text in parts]

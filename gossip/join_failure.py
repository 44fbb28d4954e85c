"""Why a join failed, and what the user can do about it. Other exchanges over TCP fail in the same ways."""

import enum
import re
from typing import Final

from msgspec import Struct


class FailureKind(enum.StrEnum):
    INVALID_TARGET = "invalid-target"
    """The target is not of the form `[name/]host[:port]`."""
    UNRESOLVED = "unresolved"
    """The host name has no address."""
    CONNECTION_REFUSED = "connection-refused"
    UNREACHABLE = "unreachable"
    """The connection timed out, or there is no route."""
    STALLED = "stalled"
    """The peer accepted the connection but did not reply in time, as a paused process does."""
    DROPPED = "dropped"
    """The peer accepted the connection but not the request, as memberlist does if the label differs."""
    WRONG_PORT = "wrong-port"
    """The port belongs to an HTTP or RPC server."""
    UNEXPECTED_REPLY = "unexpected-reply"
    KEY = "key"
    """One side cannot decrypt the messages of the other."""
    NOT_ENCRYPTED = "not-encrypted"
    """One side requires encryption, and the other sent plaintext."""
    LABEL = "label"
    """The two pools have different labels."""
    NOT_A_SERVER = "not-a-server"
    """A nomad pool would get a member that is not a server."""
    NOMAD_POOL = "nomad-pool"
    """A member of a serf pool has met a nomad pool."""
    REAL_NOMAD = "real-nomad"
    """The peer is, or may be, a real Nomad server."""
    CONSUL = "consul"
    """The join would harm a Consul cluster."""
    LOOPBACK = "loopback"
    """One pool has a loopback address, and the other has members on another host."""
    NO_SERF = "no-serf"
    """The peer uses memberlist without Serf."""
    VERSIONS = "versions"
    """The two pools have no protocol version in common."""
    OTHER = "other"

    @property
    def hint(self) -> str:
        """A suggested fix. Empty if there is none, or if failures of this kind already contain advice."""
        return _HINTS.get(self, "")

    def add_hint(self, message: str) -> str:
        """Append the suggested fix to a message, if there is one."""
        return f"{message}. Hint: {self.hint}" if self.hint else message


_CHECK_KEY_AND_PORT: Final = "check the key and the port; the default gossip port is 4648, or 7946 for serf agents"
_CHECK_ADDRESS: Final = "check the address and the firewalls"
_HINTS: Final = {
    FailureKind.UNRESOLVED: "check the name, or use an IP address",
    FailureKind.CONNECTION_REFUSED: "start the other agent first; an agent with --retry-join keeps trying",
    FailureKind.UNREACHABLE: _CHECK_ADDRESS,
    FailureKind.STALLED: _CHECK_ADDRESS,
    FailureKind.DROPPED: "check --label and --encrypt, and the log of the other agent",
    FailureKind.UNEXPECTED_REPLY: _CHECK_KEY_AND_PORT,
    FailureKind.KEY: "check the key, which all agents of a pool share; a keyring file overrides --encrypt",
    FailureKind.NOT_ENCRYPTED: _CHECK_KEY_AND_PORT,
    FailureKind.NOT_A_SERVER: 'to join Serf or Consul agents, use --pool serf, or pool="serf" in Python',
    FailureKind.NOMAD_POOL: 'use --pool nomad, or pool="nomad" in Python',
    FailureKind.NO_SERF: "the peer uses memberlist without Serf, as Alertmanager does; moot cannot join it",
    FailureKind.VERSIONS: "the two agents have no common protocol version",
}

_PEER_ERRORS: Final = {
    # These quote a member's name, which could match a later pattern.
    " is a real Nomad server": FailureKind.REAL_NOMAD,
    " advertises the loopback address ": FailureKind.LOOPBACK,
    " belongs to a Consul agent| is in Consul's WAN pool": FailureKind.CONSUL,
    " is not a server| announces no versions": FailureKind.NOT_A_SERVER,
    " is in a nomad pool|^this is a moot agent": FailureKind.NOMAD_POOL,
    " speaks delegate protocol 0": FailureKind.NO_SERF,
    " speaks (delegate )?protocol ": FailureKind.VERSIONS,
    "state is not encrypted": FailureKind.NOT_ENCRYPTED,
    "[Cc]rypt": FailureKind.KEY,
}
"""The wording of the error replies of memberlist and moot. The first match wins."""


class JoinFailure(Struct, frozen=True):
    """A failed exchange with a peer. `detail` is a message for people, in Go's wording where Go has one."""

    kind: FailureKind
    detail: str

    @property
    def is_about_keys(self) -> bool:
        """Whether the two sides have different keys, or only one of them has any."""
        return self.kind in (FailureKind.KEY, FailureKind.NOT_ENCRYPTED)


class Refusal(JoinFailure, frozen=True):
    """The local member has found that the two pools must not merge, so another attempt would not help."""


def remote_failure(text: str) -> JoinFailure:
    """Classify a peer's error reply. The protocol carries only text, and no other code interprets that text."""
    detail = f"remote error: {text}"
    for pattern, kind in _PEER_ERRORS.items():
        if re.search(pattern, text):
            return JoinFailure(kind, detail)
    return JoinFailure(FailureKind.OTHER, detail)

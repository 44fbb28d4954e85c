"""The kind of a peer's error reply, and the hint for each kind."""

import pytest

from moot.gossip.join_failure import FailureKind, JoinFailure, remote_failure
from moot.gossip.net.streams import LABEL_REQUIRED


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("Encryption is configured but remote state is not encrypted", FailureKind.NOT_ENCRYPTED),
        ("Remote state is encrypted and encryption is not configured", FailureKind.KEY),
        ("No installed keys could decrypt the message", FailureKind.KEY),
        ("member 's' speaks protocol 9, which is not within [1, 5]", FailureKind.VERSIONS),
        ("member 's' speaks delegate protocol 0, which is not within [2, 5]", FailureKind.NO_SERF),
        ("member 'crypto-1' is not a server", FailureKind.NOT_A_SERVER),
        (LABEL_REQUIRED.text, FailureKind.NOMAD_POOL),
        ("an unknown error", FailureKind.OTHER),
    ],
)
def test_the_error_reply_of_a_peer_gets_a_kind(text: str, kind: FailureKind) -> None:
    assert remote_failure(text) == JoinFailure(kind, f"remote error: {text}")


@pytest.mark.parametrize(
    ("kind", "advice"),
    [
        (FailureKind.CONNECTION_REFUSED, "start the other agent first"),
        (FailureKind.UNREACHABLE, "check the address and the firewalls"),
        (FailureKind.UNRESOLVED, "check the name"),
        (FailureKind.NOT_ENCRYPTED, "check the key and the port"),
        (FailureKind.KEY, "check the key"),
        (FailureKind.VERSIONS, "the two agents have no common protocol version"),
        (FailureKind.UNEXPECTED_REPLY, "check the key and the port"),
    ],
)
def test_the_hint_depends_on_the_kind(kind: FailureKind, advice: str) -> None:
    assert kind.add_hint("failed").startswith(f"failed. Hint: {advice}")


def test_an_unknown_failure_has_no_hint() -> None:
    assert FailureKind.OTHER.add_hint("failed") == "failed"

"""A key change takes effect, and is acknowledged, only after the driver has saved it."""

from moot.gossip.messages.serf import KeyOperation, KeyResponse
from moot.gossip.serf.key_changes import WAIT_MAX, KeyChanges
from tests.support.wire import ring

OLD, NEW = bytes(16), bytes(range(16))
OK = KeyResponse(True)


class Member:
    """A keyring with the key OLD, the keys that the driver was asked to save, and the responses."""

    def __init__(self) -> None:
        self.keyring = ring(OLD)
        self.saves: list[list[bytes]] = []
        self.responses: list[KeyResponse] = []
        self.changes = KeyChanges(self.keyring, self.saves.append)

    def request(self, operation: str, key: bytes, now: float = 0.0) -> None:
        self.changes.request(now, KeyOperation(operation), key, lambda _, response: self.responses.append(response))


def test_changes_are_saved_and_applied_one_at_a_time_in_order() -> None:
    member = Member()
    for operation, key in (("install", NEW), ("use", NEW), ("remove", OLD)):
        member.request(operation, key)
    states = [[OLD], [OLD, NEW], [NEW, OLD], [NEW]]
    for done in range(3):
        assert (member.keyring.keys, member.responses) == (states[done], [OK] * done)
        assert member.saves == states[1 : done + 2]
        member.changes.on_saved(0.0, None)
    assert (member.keyring.keys, member.responses) == ([NEW], [OK] * 3)


def test_a_repeated_request_waits_for_the_first_and_is_not_saved_again() -> None:
    member = Member()
    member.request("install", NEW)
    member.request("install", NEW)
    assert member.responses == []
    member.changes.on_saved(0.0, None)
    assert (member.saves, member.responses) == ([[OLD, NEW]], [OK, OK])


def test_a_change_that_cannot_be_saved_has_no_effect() -> None:
    member = Member()
    member.request("install", NEW)
    member.request("use", NEW)
    member.changes.on_saved(0.0, "disk full")
    assert [response.text for response in member.responses] == ["disk full", "Requested key is not in the keyring"]
    assert member.keyring.keys == [OLD]


def test_without_encryption_a_change_fails_and_nothing_is_saved() -> None:
    member = Member()
    member.changes = KeyChanges(None, member.saves.append)
    member.request("install", NEW)
    assert (member.saves, [response.result for response in member.responses]) == ([], [False])


def test_changes_are_refused_while_the_disk_stalls() -> None:
    member = Member()
    member.request("install", NEW)
    member.request("install", NEW, now=WAIT_MAX)
    member.request("use", NEW, now=WAIT_MAX + 1)
    (refusal,) = member.responses
    assert not refusal.result
    assert "check the member's disk" in refusal.text
    member.changes.on_saved(WAIT_MAX + 2, None)
    assert member.keyring.keys == [OLD, NEW]

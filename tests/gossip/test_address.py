"""The addresses at which a member reaches itself."""

import pytest

from moot.gossip.address import Address, OwnAddresses
from moot.gossip.join_target import parse_target


def address(text: str) -> Address:
    return Address.parse(*parse_target(text, 4648))


def is_this_host(other: Address) -> bool:
    return other.is_loopback or other.host in ("10.0.0.1", "10.0.1.1")


@pytest.mark.parametrize(
    ("bound", "advertised", "own", "others"),
    [
        ("127.0.0.1", "127.0.0.1", "127.0.0.1 ::ffff:127.0.0.1 0.0.0.0", "127.0.0.1:5648 127.0.0.2 ::1 ::"),
        ("::1", "::1", "::1 ::", "[::1]:5648 127.0.0.1"),
        ("10.0.0.1", "192.0.2.1:5648", "10.0.0.1 192.0.2.1:5648", "192.0.2.1 10.0.1.1 127.0.0.1 0.0.0.0"),
        ("0.0.0.0", "10.0.0.1", "10.0.0.1 10.0.1.1 127.0.1.1 ::1 0.0.0.0", "10.0.0.2 127.0.0.1:5648"),
        ("::ffff:0.0.0.0", "::ffff:192.0.2.1", "192.0.2.1 10.0.0.1 127.0.0.1", "10.0.0.2"),
        ("::", "192.0.2.1:5648", "192.0.2.1:5648 10.0.0.1 ::1", "192.0.2.1 10.0.0.1:5648"),
    ],
)
def test_a_member_recognizes_its_own_addresses(bound: str, advertised: str, own: str, others: str) -> None:
    addresses = OwnAddresses(address(bound), address(advertised))
    targets = [*own.split(), *others.split()]
    assert [target for target in targets if addresses.include(address(target), is_this_host)] == own.split()

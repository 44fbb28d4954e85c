"""Pings that ask whether a member answers, without suspecting it."""

from functools import partial
from typing import Any

import pytest

from moot.gossip.messages.swim import Ack, IndirectPing, Ping, short_ping
from tests.support.swim import ME, SwimDriver, address, alive, member

TARGET = address(60, 5000)


class Pinger(SwimDriver):
    """Makes no probes, and records the name and the result of each ping that ends."""

    def __init__(self, *peers: str, **settings: Any) -> None:
        super().__init__(*peers, **settings)
        self.swim.probes_begin_at = 1e6
        self.results: list[tuple[str, bool]] = []

    def ping(self, *names: str) -> None:
        for name in names:
            self.swim.pings.begin(self.now, member(name, at=TARGET), partial(self.record, name))

    def record(self, name: str, now: float, has_answered: bool) -> None:
        self.results.append((name, has_answered))


def test_a_ping_is_retried_once_over_tcp_and_twice_over_udp_and_through_relays() -> None:
    node = Pinger("relay")
    node.ping("b")
    for seconds, retries in ((0.4, 0), (0.2, 1), (0.8, 1), (0.2, 2), (2.0, 2)):
        node.run(seconds)
        seq = node.sent(Ping)[0][1].seq
        request = IndirectPing(seq, TARGET, "b", False, ME.address, "me")
        assert node.sent(Ping) == [(TARGET, short_ping(seq, "b"))] * (1 + retries)
        assert node.sent(IndirectPing) == [(member("relay").address, request)] * retries
    (stream,) = node.streams
    assert (stream.to, stream.first, stream.timeout, node.results) == (TARGET, Ping(seq, "b"), 10.0, [])
    node.fail(stream)
    assert node.results == [("b", False)]


@pytest.mark.parametrize("transport", ["packet", "stream"])
def test_an_ack_ends_the_retries(transport: str) -> None:
    node = Pinger()
    node.ping("b")
    node.run(0.6)
    ack = Ack(node.sent(Ping)[0][1].seq)
    if transport == "packet":
        node.receive(ack)
    else:
        node.reply(node.streams[0], ack)
    node.run(3.0)
    assert (node.results, len(node.sent(Ping))) == ([("b", True)], 2)


@pytest.mark.parametrize(("validates", "packets"), [(True, 4), (False, 10)])
def test_only_pings_to_unvalidated_hosts_are_rate_limited(validates: bool, packets: int) -> None:
    node = Pinger(validate_addresses=validates)
    node.ping(*"0123456789")
    node.run(0.1)
    assert len(node.sent(Ping)) == packets


def test_a_third_ping_for_one_name_fails_without_retries() -> None:
    node = Pinger()
    node.ping(*"bbbc")
    node.run(0.6)
    assert (node.results, len(node.streams)) == ([("b", False)], 3)


def test_the_oldest_ping_fails_when_more_than_4096_are_unanswered() -> None:
    node = Pinger()
    node.ping(*map(str, range(4097)))
    assert node.results == [("0", False)]


def test_a_ping_fails_if_a_later_one_draws_the_same_sequence_number() -> None:
    node = Pinger()
    for name in "bc":
        node.swim.rng.seed(1)
        node.ping(name)
    assert node.results == [("b", False)]


def test_our_own_tcp_pings_get_no_answer_if_they_come_back_to_us() -> None:
    node = Pinger()
    node.ping("me")
    node.run(0.1)
    node.ping("b")
    node.run(0.3)
    node.receive(alive("me", at=TARGET))  # the check of this address pings our name, too
    node.run(0.3)
    assert [node.request(stream.first) for stream in node.streams] == [None] * 3

"""Peers can read the push/pull of a member after any flood of user events."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from moot.gossip.messages.serf import SerfPushPull
from moot.gossip.messages.swim import PushPull
from moot.gossip.wire.stream import frame
from tests.support.serf import SerfDriver
from tests.support.wire import PLAIN, read

pytestmark = pytest.mark.slow

floods = st.lists(
    st.tuples(
        st.integers(1, 3),
        st.sampled_from((1, 50, 999, 1000, 1100)),
        st.sampled_from(("", "deploy", "\udcff", "\U0001f600" * 1500)),
        st.sampled_from((0, 1, 9000)),
    ),
    max_size=5,
)
"""Lamport time, how many events, the beginning of their names, bytes of payload."""


@given(floods)
@example([(5, 1025, "", 0)])
@example([(5, 60, "", 9000)])
@example([(5, 1, "", 16_000)])
@example([(5, 1, "\U0001f600" * 4000, 0)])
@settings(max_examples=25, deadline=None)
def test_the_event_buffer_is_read_back_as_it_was_sent(received: list[tuple[int, int, str, int]]) -> None:
    node = SerfDriver()
    for ltime, count, name, size in received:
        for number in range(count):
            node.event(ltime, f"{name}{number}", bytes(size))
    state = node.serf.local_state()
    slots = [(slot.ltime, list(slot.events)) for slot in state.events if slot]
    found = read(frame(PushPull(False, [], state), PLAIN, None, dialer=True))
    assert isinstance(found, PushPull)
    assert isinstance(found.state, SerfPushPull)
    assert [(slot.ltime, list(slot.events)) for slot in found.state.events if slot] == slots

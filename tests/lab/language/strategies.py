"""Hypothesis strategies for operations, goals and records, with the precision that text and files can hold."""

from typing import Any

from hypothesis import strategies as st

from moot.gossip.faults.model import Clock, MessageKind
from moot.lab.history import records as rec
from moot.lab.language import operations as op
from moot.lab.language.goals import Agreed, AnyHasValue, Goal, HasLeader, HasStatus, HasValue, PoolCount
from moot.lab.language.operations import Links, Operation
from moot.lab.language.selectors import ALL
from moot.lab.language.views import Status

items = st.sampled_from(["1", "2-4", "!3", "moot-5", "moot-1~2", "moot-*"])
some = st.lists(items, min_size=1, max_size=3).map(tuple)
selectors = some | st.just(ALL)
words = st.text("abcxyz019-_.=é", min_size=1, max_size=6)
seconds = st.integers(0, 10**10).map(lambda micros: micros / 10**6)
shares = st.integers(0, 10**6).map(lambda millionths: millionths / 10**6)
protocols = st.sampled_from([None, "udp", "tcp"])
ports = st.sampled_from([None, "gossip", "rpc"])
one_way = st.builds(Links, selectors, selectors, st.just(False), protocols, ports)
both_ways = st.builds(Links, some, selectors, st.just(True), protocols, ports)  # `all<>a` is written as `a`
links = one_way | both_ways
gossip_links = links.map(lambda each: Links(each.source, each.to, each.both_ways))
link_kinds = st.sampled_from(["loss", "delay", "duplicate", "reorder", "cut", "reject", "mtu", "drop"])
offsets = seconds | seconds.map(lambda offset: -offset)
drifts = st.integers(-9999, 10_000).map(lambda parts: parts / 10_000)
paths = st.sampled_from([None, "/my files/100%20.hcl"])


def starts(kind: type[op.Start | op.Restart | op.Move | op.Clone]) -> st.SearchStrategy[Operation]:
    return st.builds(kind, selectors, selectors | st.just(()), st.booleans())


def delay(first: float, second: float, links: Links) -> op.Delay:
    return op.Delay(max(first, second), jitter=min(first, second), links=links)


FAULTS: dict[str, st.SearchStrategy[Operation]] = {
    "loss": st.builds(op.Loss, shares, links=links),
    "delay": st.builds(delay, seconds, seconds, links),
    "duplicate": st.builds(op.Duplicate, shares, links=links),
    "reorder": st.builds(op.Reorder, shares, seconds, links=links),
    "cut": st.builds(op.Cut, links=links),
    "reject": st.builds(op.Reject, links=links),
    "mtu": st.builds(op.Mtu, st.integers(op.MTU_MIN, op.MTU_MAX), links=links),
    "drop": st.builds(op.Drop, st.sampled_from(MessageKind), links=gossip_links),
    "partition": st.builds(op.Partition, st.lists(selectors, min_size=1, max_size=3).map(tuple)),
    "slow": st.builds(op.Slow, selectors, seconds),
    "clock": st.builds(op.SetClock, selectors, st.builds(Clock, offsets, drifts)),
    "flood": st.builds(op.Flood, selectors, st.booleans()),
}
OPERATIONS: dict[str, st.SearchStrategy[Operation]] = FAULTS | {
    "heal": st.one_of(
        st.builds(op.Heal, st.sampled_from([None, "partition"])),
        st.builds(op.Heal, link_kinds, links),
        st.builds(op.Heal, st.just("drop"), st.none() | gossip_links, dropped=st.sampled_from(MessageKind)),
        st.builds(op.Heal, link_kinds, protocol=protocols, port=ports),
    ),
    "clear": st.just(op.Clear()),
    "kill": st.builds(op.Kill, selectors),
    "pause": st.builds(op.Pause, selectors),
    "resume": st.builds(op.Resume, selectors),
    "start": starts(op.Start),
    "restart": starts(op.Restart) | st.builds(op.Restart, selectors, binary=paths, config=paths),
    "move": starts(op.Move),
    "clone": starts(op.Clone),
    "add": st.builds(
        op.Add,
        st.integers(1, 999),
        st.sampled_from([None, "moot", "serf"]),
        st.booleans(),
        region=st.sampled_from([None, "eu"]),
        datacenter=st.sampled_from([None, "alone"]),
        config=paths,
        tags=st.sampled_from([(), (("role", "a=b c"), ("empty", ""))]),
        clients=st.booleans(),
    ),
    "leave": st.builds(op.Leave, selectors),
    "join": st.builds(op.Join, selectors, selectors | st.just(("192.0.2.1:7946",))),
    "tag": st.builds(
        op.Tag, selectors, st.just((("a=b", "c=d 50%"), ("empty-", ""))), st.sampled_from([(), ("old", "x=y-")])
    ),
    "force-leave": st.builds(op.ForceLeave, selectors, by=selectors),
    "prune": st.builds(op.Prune, selectors, by=selectors),
    "event": st.builds(op.SendEvent, words, words | st.just(""), by=selectors),
    "query": st.builds(op.SendQuery, words, by=selectors),
    "call": st.builds(op.Custom, words, words | st.just(""), by=selectors),
    "key": st.one_of(
        st.builds(op.KeyRequest, st.just("list"), by=selectors),
        st.builds(op.KeyRequest, st.sampled_from(["install", "use", "remove"]), words, by=selectors),
    ),
}
"""A strategy for each verb."""

goals: st.SearchStrategy[Goal] = st.one_of(
    st.sampled_from([Agreed(), HasLeader(), AnyHasValue("role", "leader")]),
    st.builds(HasValue, selectors, st.just("state"), st.sampled_from(["ok", "", "a=b"])),
    st.builds(PoolCount, st.integers(1, 99)),
    st.builds(HasStatus, selectors, st.sampled_from([Status.ALIVE, Status.FAILED, Status.LEFT, Status.NONE])),
)

names = st.text(max_size=6) | st.just("not UTF-8 \udcff")
counts = st.integers(0, 2**32)
measured = st.none() | counts
replies: st.SearchStrategy[Any] = st.none() | st.builds(op.Joined, counts, counts) | st.builds(op.Responded, counts)
records: st.SearchStrategy[rec.Record] = st.one_of(
    st.builds(rec.Seen, seconds, names, names, st.sampled_from(Status), st.booleans(), measured, measured, names),
    st.builds(rec.Life, seconds, names, st.sampled_from(rec.LifeEvent), names, names, st.booleans()),
    st.builds(rec.FaultBegan, seconds, st.one_of(*FAULTS.values())),
    st.builds(rec.FaultEnded, seconds, st.one_of(*FAULTS.values())),
    st.builds(rec.Command, seconds, st.one_of(*OPERATIONS.values()), seconds, names, replies),
    st.builds(rec.Waited, seconds, goals, seconds, st.booleans(), st.booleans()),
    st.builds(rec.EventSent, seconds, names, names, names),
    st.builds(rec.EventDelivered, seconds, names, names, names, counts),
    st.builds(rec.Refuted, seconds, names, counts, names),
    st.builds(rec.KeyState, seconds, names, st.lists(words).map(tuple)),
    st.builds(rec.Sample, seconds, names, measured, measured, measured, measured),
    st.builds(rec.HttpProbe, seconds, names, st.none() | seconds),
    st.builds(rec.Sockets, seconds, names, st.sampled_from([(), ("packet",), ("packet", "stream")])),
    st.builds(rec.Carried, seconds, st.sampled_from([(), (rec.PacketKind("tcp", ("raft",)),)])),
    st.builds(rec.Overload, seconds, seconds, st.sampled_from(["machine", "switch"]), counts, seconds),
    st.builds(rec.Ended, seconds),
)

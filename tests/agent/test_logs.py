"""The agent's log: its lines, its followers, repeated warnings, and the events that it shows."""

import errno
import io
import json
import re
from collections import Counter
from pathlib import Path

import pytest
import trio

from moot.agent.logs import MODULES, REPEAT_AFTER, REPEATS_MAX, EventLog, Logs
from moot.gossip.address import Address
from moot.gossip.counters import Counters
from moot.gossip.join_failure import FailureKind
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.serf import Query, UserEvent
from moot.gossip.net.event_feed import EventsLost, NodeEvent, StreamRefused
from moot.gossip.serf.events import (
    CommandDone,
    EventsDropped,
    LeftUnannounced,
    MemberChange,
    MemberEvent,
    MemberLeaving,
    QueryReceived,
    QueueBacklog,
    UserEventReceived,
)
from moot.gossip.serf.members import MemberStatus, SerfMember, encode_tags
from moot.gossip.swim.events import (
    CrashProven,
    MemberSuspected,
    MergeRefused,
    NameConflict,
    Paused,
    ProbeFailed,
    PushPullFailed,
    Refutation,
    StreamPingOnly,
    SuspicionLifted,
    Ticket,
)

HERE = Address.parse("127.0.0.1", 4648)
WEB = Member("web", HERE, 1, SwimStatus.ALIVE)
STAMP = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z"


def open_logs(level: str = "info", *, as_json: bool = False) -> tuple[Logs, io.StringIO]:
    stream = io.StringIO()
    return Logs(level=level, as_json=as_json, stream=stream), stream


def test_lines_have_nomads_form_with_levels_in_a_column() -> None:
    logs, stream = open_logs("trace")
    log = logs.logger("serf")
    for write in (log.debug, log.info, log.warn, log.error):
        write("member joined", name="web", note="two words")
    lines = [re.fullmatch(rf"{STAMP} (.{{7}}) (.*)", line) for line in stream.getvalue().splitlines()]
    assert [line and line[1] for line in lines] == ["[DEBUG]", "[INFO] ", "[WARN] ", "[ERROR]"]
    assert {line and line[2] for line in lines} == {'serf: member joined: name=web note="two words"'}


def test_json_lines_have_the_documented_keys_and_the_fields() -> None:
    logs, stream = open_logs(as_json=True)
    logs.logger("agent").warn("hm", pid=3, address=HERE)
    line = json.loads(stream.getvalue())
    assert re.fullmatch(STAMP, line.pop("@timestamp"))
    assert line == {"@level": "warn", "@message": "hm", "@module": "agent", "pid": 3, "address": "127.0.0.1:4648"}


def test_modules_have_levels_of_their_own_which_can_change() -> None:
    stream = io.StringIO()
    logs = Logs(level="warn", as_json=False, stream=stream, levels={"agent": "debug", "agent.ipc": "error"})
    loggers = {module: logs.logger(module) for module in ("agent", "agent.other", "agent.ipc", "agentx", "serf")}
    for module, log in loggers.items():
        log.info(f"by {module}")
    assert [line.split(": ")[1] for line in stream.getvalue().splitlines()] == ["by agent", "by agent.other"]
    logs.set_level("error", {"serf": "trace"})
    for log in loggers.values():
        log.debug("then")
    assert stream.getvalue().count("then") == 1


def test_every_module_can_be_given_a_level() -> None:
    used = set[str]()
    for folder in ("agent", "http"):
        for path in (Path(__file__).parents[2] / folder).rglob("*.py"):
            used.update(re.findall(r'logger\("([a-z.]+)"\)', path.read_text()))
    assert used <= MODULES
    assert {module for module in MODULES if "." not in module} >= {module.partition(".")[0] for module in used}


def test_many_warnings_with_one_text_are_suppressed_and_counted_later() -> None:
    stream, now = io.StringIO(), [100.0]
    logs = Logs(level="info", as_json=False, stream=stream, clock=lambda: now[0])
    log = logs.logger("http")
    for number in range(REPEATS_MAX + 500):
        log.warn("TLS handshake failed", client=number)
        log.info("member joined")
    log.error("something else")
    assert stream.getvalue().count("TLS handshake failed") == REPEATS_MAX
    assert stream.getvalue().count("member joined") == REPEATS_MAX + 500
    assert stream.getvalue().count("something else") == 1
    now[0] += REPEAT_AFTER
    for client in ("x", "y"):
        log.warn("TLS handshake failed", client=client)
    assert [line.partition("client=")[2] for line in stream.getvalue().splitlines()[-2:]] == ["x suppressed=500", "y"]
    assert logs.written["warn"] == REPEATS_MAX + 2


@pytest.mark.parametrize(
    ("value", "written"),
    [
        ("wéb", "wéb"),
        ("127.0.0.1:4648", "127.0.0.1:4648"),
        ("", '""'),
        ("a b", '"a b"'),
        ("a=b", '"a=b"'),
        ('a" address=10.0.0.1 x="', r'"a\" address=10.0.0.1 x=\""'),
        ("a\\", r'"a\\"'),
        ("a\n2026 [ERROR] \x1b[31m\udcff", r'"a\n2026 [ERROR] \u001b[31m\udcff"'),
        ("a\x7f\u2028\u202e\xa0b", r'"a\u007f\u2028\u202e\u00a0b"'),
        ("\U000e0001", r'"\udb40\udc01"'),
        (7, "7"),
        (None, "None"),
    ],
)
def test_a_value_is_one_word_or_quoted_as_in_json(value: object, written: str) -> None:
    logs, stream = open_logs()
    logs.logger("serf").info("member joined", name=value, address=HERE)
    assert stream.getvalue().endswith(f"serf: member joined: name={written} address=127.0.0.1:4648\n")
    if written.startswith('"'):
        assert json.loads(written) == value


def test_each_follower_has_its_own_level_and_form() -> None:
    logs, stream = open_logs("error")
    plain, as_json, none = list[str](), list[str](), list[str]()
    logs.follow(plain.append, level="debug", as_json=False)
    logs.follow(as_json.append, level="info", as_json=True)
    logs.follow(none.append, level="off", as_json=False)
    unfollow = logs.follow(none.append, level="trace", as_json=False)
    unfollow()
    log = logs.logger("m")
    for write in (log.debug, log.info, log.warn):
        write("text", n=1)
    assert [line[25:] for line in plain] == [f"{level:7} m: text: n=1" for level in ("[DEBUG]", "[INFO]", "[WARN]")]
    assert [json.loads(line)["@level"] for line in as_json] == ["info", "warn"]
    assert (none, stream.getvalue()) == ([], "")


def member(status: MemberStatus = MemberStatus.ALIVE) -> SerfMember:
    return SerfMember(WEB, status)


async def test_every_event_that_matters_is_one_line() -> None:
    logs, stream = open_logs("trace")
    event_log = EventLog(logs.logger("serf"), own_name="me")
    events: list[NodeEvent] = [
        *(MemberEvent(change, member()) for change in MemberChange),
        *(MemberSuspected(WEB, "db"), SuspicionLifted(WEB), ProbeFailed(WEB, 1, 0), CrashProven(WEB), Paused(8.04)),
        *(
            StreamPingOnly(WEB),
            MergeRefused(HERE, "no", FailureKind.OTHER),
            PushPullFailed(HERE, "no"),
            StreamRefused(HERE, "no", "key"),
        ),
        *(CommandDone(Ticket(1), "late"), UserEventReceived(UserEvent(3, "deploy")), EventsLost(4)),
        QueryReceived(Query(3, 1, HERE, "db", (), 0, 0, 1, "load"), 9.0),
        *(QueueBacklog("event", 130, 0), QueueBacklog("event", 40, 20), QueueBacklog("query", 40, 20)),
        LeftUnannounced(),
        EventsDropped(488),
    ]
    for count, event in enumerate(events, start=1):
        event_log(event)
        assert stream.getvalue().count("\n") == count, event
    event_log(CommandDone(Ticket(1), None))
    assert stream.getvalue().count("\n") == len(events)


@pytest.mark.parametrize(
    ("event", "line"),
    [
        (MemberLeaving(member(MemberStatus.LEAVING)), "[DEBUG] serf: member is leaving: name=web"),
        (MemberLeaving(member()), "[DEBUG] serf: member is no longer leaving: name=web"),
        (
            Refutation(7, "db"),
            "[WARN]  serf: refuted a suspicion or a claim of failure: accuser=db incarnation=7",
        ),
        (
            Refutation(7, "me"),
            "[WARN]  serf: refuted a claim that this agent is dead or has changed: incarnation=7",
        ),
        (NameConflict(WEB, WEB), "[ERROR] serf: two members have the same name; the first is kept: name=web"),
    ],
)
async def test_the_line_says_what_an_event_means(event: NodeEvent, line: str) -> None:
    logs, stream = open_logs("trace")
    EventLog(logs.logger("serf"), own_name="me")(event)
    assert line in stream.getvalue()


async def test_an_agent_does_not_claim_that_it_has_kept_its_own_name() -> None:
    logs, stream = open_logs()
    event_log = EventLog(logs.logger("serf"), own_name=WEB.name)
    namesake = Member(WEB.name, Address.parse("10.0.0.9", 4648), 1, SwimStatus.ALIVE)
    for _ in range(2):
        event_log(NameConflict(WEB, namesake))
    (line,) = stream.getvalue().splitlines()
    assert line.endswith("another member has this agent's name: name=web other=10.0.0.9:4648")


async def test_mistakes_in_what_a_member_advertises_are_reported() -> None:
    logs, stream = open_logs()
    event_log = EventLog(logs.logger("serf"), own_name="me")

    def joined(name: str, host: str, change: MemberChange = MemberChange.JOIN, role: str = "nomad") -> None:
        meta = encode_tags({"role": role, "port": "4647", "build": "1", "id": "5eed"})
        record = Member(name, Address.parse(host, 4648), 1, SwimStatus.ALIVE, meta)
        event_log(MemberEvent(change, SerfMember(record, MemberStatus.ALIVE)))

    joined("one", "10.0.0.1")
    joined("one", "10.0.0.1", MemberChange.FAILED)
    joined("renamed", "10.0.0.1")
    joined("with-a-users-tag", "10.0.0.2", role="web")
    assert "[WARN]" not in stream.getvalue()
    joined("copy", "0.0.0.0")
    assert "advertises an address that others cannot reach: name=copy address=0.0.0.0:4648" in stream.getvalue()
    assert 'same node id; run `moot why`: id=5eed names="renamed, copy"' in stream.getvalue()


async def test_a_warning_about_a_member_is_repeated_after_a_while(autojump_clock: trio.testing.MockClock) -> None:
    logs, stream = open_logs()
    event_log = EventLog(logs.logger("serf"), own_name="me")
    for expected in (1, 2):
        for _ in range(5):
            event_log(StreamPingOnly(WEB))
        assert stream.getvalue().count("\n") == expected
        await trio.sleep(REPEAT_AFTER)
    for number in range(3000):  # names come from the network
        event_log(MergeRefused(HERE, f"member '{number}' is not a server", FailureKind.NOT_A_SERVER))
    assert stream.getvalue().count("refused to merge") == REPEATS_MAX


async def test_refused_messages_are_reported_once_a_minute_by_kind(autojump_clock: trio.testing.MockClock) -> None:
    logs, stream = open_logs()
    counters = Counters()
    with trio.move_on_after(4.5 * REPEAT_AFTER):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(EventLog(logs.logger("serf"), own_name="me").report_refused, counters)
            await trio.sleep(1.5 * REPEAT_AFTER)
            counters.refused["truncated"] += 3
            counters.refused["no key"] += 1
    (line,) = stream.getvalue().splitlines()
    assert 'refused messages from peers: count=4 kinds="truncated 3, no key 1"' in line


async def test_send_errors_are_reported_once_a_minute_unless_a_dead_peer_explains_them(
    autojump_clock: trio.testing.MockClock,
) -> None:
    logs, stream = open_logs()
    errors: Counter[int] = Counter()
    with trio.move_on_after(4.5 * REPEAT_AFTER):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(EventLog(logs.logger("serf"), own_name="me").report_send_errors, errors.copy)
            errors.update([errno.ECONNREFUSED, errno.EHOSTDOWN])
            await trio.sleep(1.5 * REPEAT_AFTER)
            errors.update([errno.ENETUNREACH, errno.ENETUNREACH, errno.EPERM])
    (line,) = stream.getvalue().splitlines()
    assert 'could not send packets: count=3 reason="network is unreachable, operation not permitted"' in line

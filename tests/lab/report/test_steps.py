"""The steps and the configuration in `summary.md` need no knowledge of moot."""

import pytest

from moot.lab.history.records import Command, GeneratedFile, Life, LifeEvent
from moot.lab.language.spec import Group
from moot.lab.language.syntax import parse_operation
from moot.lab.report.generated_files import excerpts
from moot.lab.report.status_codes import status_legend
from moot.lab.report.steps import instruction, instruction_for
from moot.lab.world.world import World
from tests.support.runs import history, life


@pytest.mark.parametrize(
    ("program", "operation", "words"),
    [
        ("consul", "prune c by a", "Ask a to force c to leave, and prune it: `PUT /v1/agent/force-leave/c?prune`"),
        ("consul", "call write x by b", "Ask b to run `write`: `PUT /v1/kv/moot x`"),
        ("nomad", "leave a", "Ask a to leave gracefully and exit: `kill -INT PID`"),
        ("serf", "force-leave c by a", "Ask a to force c to leave: `serf force-leave c`"),
        ("gone.toml", "leave a,b", "Ask a and b to leave gracefully and exit"),
        ("serf", "partition a", "Split the network: drop all packets between (a) and the others"),
        ("serf", "loss 10% a>b udp", "Drop 10% of the UDP packets from a to b"),
        ("serf", "clock a +5s", "Shift the clock of a by +5 s"),
        ("serf", "heal cut all>b", "End the cut of the packets from any member to b"),
    ],
)
def test_a_step_is_a_sentence_with_the_program_s_own_command(program: str, operation: str, words: str) -> None:
    groups = dict.fromkeys("abc", Group(name="ring", program=program))
    assert instruction(parse_operation(operation), World.of(history()), groups) == words


@pytest.mark.parametrize(
    ("operation", "at", "more", "words"),
    [
        ("kill c", 20, {}, "Kill c (`kill -KILL`)"),
        ("kill c", 20, {"is_direct": True}, "Stop c with a signal"),
        ("leave c", 20, {"is_direct": True}, "Make c leave gracefully and exit, with a signal or a request"),
        ("leave c", 19, {"is_direct": True}, "Ask c to leave gracefully and exit: `serf leave`"),
        ("force-leave c by a", 30, {"is_direct": True}, "Ask a to force c to leave: `serf force-leave c`"),
        ("force-leave c by a", 30, {"is_direct": True, "error": "no such name"}, "Ask a to force c to leave"),
        ("join a c", 30, {"is_direct": True, "error": "no such host"}, "Ask a to join c"),
        (
            "join a 127.0.0.9:1",
            30,
            {"is_direct": True, "error": "no"},
            "Ask a to join 127.0.0.9:1: `serf join 127.0.0.9:1`",
        ),
    ],
)
def test_a_step_names_only_what_is_known_to_have_been_sent(operation, at, more, words):
    world = World.of(history(life(20, "c", "killed")))
    groups = dict.fromkeys("abc", Group(name="ring", program="serf"))
    assert instruction_for(Command(at, parse_operation(operation), **more), world, groups) == words


@pytest.mark.parametrize(
    ("operation", "detail"),
    [
        ("clear", "resume any paused process"),
        ("slow a 2s", "handle each message 2 s late"),
        ("slow a 0s", "Stop slowing down a"),
        ("clock a +5s drift 1%", "by +5 s, with a drift of +1.0%"),
        ("clock a 0s", "Correct the clock of a"),
        ("flood a off", "Stop flooding a"),
        ("add 2 clients region eu", "2 new clients, in the region eu"),
        ("add config /home/me/new.hcl alone", "with the configuration new.hcl, without joining the others"),
        ("delay 100ms", "between all members by 0.1 s"),
        ("duplicate 5%", "Duplicate 5% of the packets"),
        ("reorder 5% 50ms", "Delay 5% of the packets between all members by 0.05 s"),
        ("reject a>b tcp", "Reject all TCP packets from a to b"),
        ("mtu 500", "larger than 500 bytes"),
        ("drop alive a>b", "`alive` gossip messages from the packets from a to b"),
        ("restart a binary /home/me/new", "with the executable new, keeping the data"),
        ("start a via b fresh", "without the old data, joining b"),
        ("move a", "at a new IP address"),
        ("clone a", "a second process with the name of a"),
        ("join a b", "Ask a to join b: `serf join b"),
        ("event deploy v2 by a", "`serf event deploy v2`"),
        ("query load by a", "Ask a to send the query `load`"),
        ("key use new by a", "Ask a to use a gossip key"),
        ("kill a,b,c,d,e,f,g,h,i,j,k,l", "i, j and 2 more"),
    ],
)
def test_a_step_has_the_details_that_are_needed_to_repeat_it(operation: str, detail: str) -> None:
    groups = dict.fromkeys("abc", Group(name="ring", program="serf"))
    assert detail in instruction(parse_operation(operation), World.of(history()), groups)


def test_status_codes_are_explained() -> None:
    assert "`1` means alive, `2` means leaving" in status_legend(Group(name="ring", program="consul"))
    assert status_legend(Group(name="ring", program="serf")) == ""
    assert status_legend(Group(name="ring", program="gone.toml")) == ""


def test_a_file_is_shown_once_for_the_members_with_the_same_settings() -> None:
    texts = {"a": "# why\nname = a\nport = 1", "b": "name = b\nport = 1", "c": "client = true"}
    starts = [Life(0, name, LifeEvent.STARTED, files=(GeneratedFile("x", text),)) for name, text in texts.items()]
    assert [each.lines for each in excerpts(starts)] == [["name = a", "port = 1"], ["b: name = b"], ["client = true"]]

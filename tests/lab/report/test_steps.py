"""The steps and the configuration in `summary.md` need no knowledge of moot."""

import pytest

from moot.lab.history.records import GeneratedFile, Life, LifeEvent
from moot.lab.language.spec import Group
from moot.lab.language.syntax import parse_operation
from moot.lab.report.generated_files import excerpts
from moot.lab.report.status_codes import status_legend
from moot.lab.report.steps import instruction
from moot.lab.world.world import World
from tests.support.runs import history


@pytest.mark.parametrize(
    ("program", "operation", "words"),
    [
        ("consul", "prune c by a", "Ask a to force c to leave, and prune it: `PUT /v1/agent/force-leave/c?prune=1`"),
        ("consul", "call write x by b", "Ask b to run `write`: `PUT /v1/kv/moot x`"),
        ("nomad", "leave a", "Ask a to leave gracefully and exit: `kill -INT PID`"),
        ("serf", "force-leave c by a", "Ask a to force c to leave: `serf force-leave c`"),
        ("gone.toml", "leave a,b", "Ask a and b to leave gracefully and exit"),
        ("serf", "partition a", "Split the network: drop all packets between (a) and the others"),
        ("serf", "loss 10% a>b udp", "Drop 10% of the UDP packets from a to b"),
        ("serf", "heal cut all>b", "End the cut of the packets from any member to b"),
    ],
)
def test_a_step_is_a_sentence_with_the_program_s_own_command(program: str, operation: str, words: str) -> None:
    groups = dict.fromkeys("abc", Group(name="ring", program=program))
    assert instruction(parse_operation(operation), World.of(history()), groups) == words


def test_status_codes_are_explained() -> None:
    assert "`1` means alive, `2` means leaving" in status_legend(Group(name="ring", program="consul"))
    assert status_legend(Group(name="ring", program="serf")) == ""


def test_a_file_is_shown_once_for_the_members_with_the_same_settings() -> None:
    texts = {"a": "# why\nname = a\nport = 1", "b": "name = b\nport = 1", "c": "client = true"}
    starts = [Life(0, name, LifeEvent.STARTED, files=(GeneratedFile("x", text),)) for name, text in texts.items()]
    assert [each.lines for each in excerpts(starts)] == [["name = a", "port = 1"], ["b: name = b"], ["client = true"]]

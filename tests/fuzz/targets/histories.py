"""Histories for `moot lab judge`, which runs every checker on them and prints the verdicts or writes a report.

The first part of the input is the history. The second is the log of an agent.
"""

import json
from pathlib import Path
from typing import NoReturn
from xml.etree import ElementTree

from moot.lab.checks.registry import CHECKERS
from moot.lab.history.records import (
    Command,
    EventDelivered,
    EventSent,
    HttpProbe,
    KeyState,
    Record,
    Refuted,
    Sample,
    Waited,
)
from moot.lab.language.goals import Agreed
from moot.lab.language.operations import ForceLeave
from moot.lab.page.bundle import ASSETS
from moot.lab.runs import library
from moot.lab.runs.library import SCENARIOS
from tests.fuzz import inputs, mutations
from tests.fuzz.commands import run_command
from tests.fuzz.sandbox import sandbox
from tests.support import runs

MUTATIONS = (mutations.replace_text_value, mutations.replace_word, mutations.splice_lines)
OPTIONS = ((), ("--json",), ("--report", "report"))
FILE = "run.jsonl"
SCENARIO = 'name = "all"\n' + "".join(f'[[expect]]\ncheck = "{name}"\n' for name in CHECKERS)
REAL_RUN = Path(__file__).parents[2] / "fixtures" / "lab" / "real-agents.jsonl"
FAULTS = ("partition a b", "loss 10% a>b udp", "slow b 300ms", "clock b +5s drift 1%", "flood a")
LOG = b"2026-11-23T14:58:41.524Z [INFO]  serf: member joined\n2026/11/23 14:58:42 [INFO] agent: joining\n"


def check(data: bytes) -> None:
    options, parts = inputs.split(data, OPTIONS)
    content, log, *_ = *parts, b""
    with sandbox(ASSETS, Path(str(SCENARIOS))) as folder:
        (folder / FILE).write_bytes(content)
        (folder / "run.toml").write_text(SCENARIO)
        (folder / "logs" / "run").mkdir(parents=True)
        (folder / "logs" / "run" / "moot-1.log").write_bytes(log)
        judged = run_command("lab", "judge", FILE, *options)
        assert "checker has a bug" not in judged.stdout, judged.stdout
        if not judged.stdout:
            assert judged.returncode == 2, "an invalid history has the exit code of a verdict"
            assert FILE in judged.stderr, f"the error does not name the file: {judged.stderr}"
        elif "--json" in options:
            json.loads(judged.stdout, parse_constant=_refuse_constant)
        elif "--report" in options:
            ElementTree.parse(folder / "report" / "junit.xml")
            saved = [library.history_of(file) for file in (folder / "report").glob("*.jsonl")]
            assert len(saved) == bool(library.history_of(folder / FILE).records)  # without records, there is no page


def _refuse_constant(name: str) -> NoReturn:
    raise AssertionError(f"{name} is not JSON")


def seeds() -> list[bytes]:
    names = ("a", "b")
    parts: list[list[Record]] = [
        [runs.crash(5.0, "b"), runs.saw(6.0, "a", "b", "suspect"), runs.saw(7.0, "a", "b", "failed")],
        [
            runs.crash(5.0, "b"),
            runs.prune(6.0, "b"),
            runs.saw(7.0, "a", "b", "none"),
            runs.saw(9.0, "a", "b", "alive"),
        ],
        [runs.saw(6.0, "a", "b", "failed", accuser="a"), runs.saw(7.0, "a", "b", "alive", incarnation=2)],
        [
            runs.life(5.0, "b", "leaving"),
            runs.saw(5.5, "a", "b", "left"),
            runs.life(6.0, "b", "left"),
            runs.life(9.0, "b", "started"),
        ],
        [runs.life(5.0, "b", "paused"), runs.life(6.0, "b", "resumed"), Refuted(7.0, "b", 2, "a")],
        [EventSent(5.0, "a", "deploy", "v7"), *(EventDelivered(6.0, name, "deploy", "v7", 1) for name in names)],
        [KeyState(2.0, "a", ("1", "2")), KeyState(2.0, "b", ("1",))],
        [Sample(3.0, "a", 100, 2, 0, 1), HttpProbe(3.0, "a", 0.01), HttpProbe(3.0, "b")],
        [Waited(8.0, Agreed(), 3.0, False), Command(9.0, ForceLeave(("b",), by=("a",)), 1.0, "timed out")],
        *(runs.fault(5.0, 9.0, fault) for fault in FAULTS),
    ]
    texts = ["\n".join(runs.history(part, names=names).dump()) for part in parts] + [REAL_RUN.read_text()]
    return [inputs.join(option, text.encode(), LOG) for text in texts for option in range(len(OPTIONS))]

"""The page offers a join only if it can work. Otherwise it names the fault that is in the way."""

import json
from pathlib import Path
from typing import Any

import pytest

from moot.lab.history.records import Record
from moot.lab.page.commentary import notes_on
from tests.lab.page.pages import recorded, shows
from tests.support.chromium import Chromium
from tests.support.runs import fault, history, saw

pytestmark = pytest.mark.slow
EXPLAIN = """
const { explainMember } = await import("moot/panels/explain.js");
const { explainPool } = await import("moot/panels/status.js");
const { actionsFor } = await import("moot/input/actions.js");
const [header, ...records] = LINES.map((line) => JSON.parse(line));
const model = new page.model.constructor(header);
model.add(records);
const { sentences, offers } = explainMember(model, model.now, 2, model.end);
const { details, offer } = explainPool(model, model.now, model.end);
const join = actionsFor(model, [2]).find(({ key }) => key === "j");
return {
    member: [sentences.join(" "), offers.map(({ operation }) => operation)],
    pool: [details, offer?.operation],
    button: join.enabled && join.operation,
};
"""


def apart(status: str) -> list[Record]:
    """a and b list c with this status, and c lists them in the same way."""
    return [saw(20, one, other, status) for name in "ab" for one, other in ((name, "c"), ("c", name))]


async def explained(browser: Chromium, records: list[Record], *faults: str) -> Any:  # noqa: ANN401 - JSON
    """The page's explanations of c and of the pool, while these faults are active."""
    run = history(records, [fault(70, 200, text)[0] for text in faults])
    return await browser.run(f"const LINES = {json.dumps([*run.dump(), *notes_on(run)])};{EXPLAIN}")


async def test_a_member_is_offered_a_join_that_no_fault_blocks(browser: Chromium, tmp_path: Path) -> None:
    cases = {
        ("partition c",): ("heal partition", "A partition separates it from a and b."),
        ("cut all>c",): ("heal cut all>c", 'The fault "cut all>c" separates it from a and b.'),
        ("delay 1s c", "reject c>all tcp"): ("heal reject c>all tcp", '"reject c>all tcp" separates'),
        ("loss 100% a,b>c",): ("heal loss a,b>c", '"loss 100% a,b>c" separates'),
        ("cut c>all port gossip",): ("heal cut c>all port gossip", "separates"),
        ("cut a>c", "cut b>c"): ("heal cut a>c", '"cut a>c" separates it from a.'),
        ("partition a",): ("join c b", ""),
        ("cut c>a",): ("join c b", ""),
        ("cut a<>b", "cut c udp", "cut c port http", "loss 30% c", "slow c 1s"): ("join c a", ""),
    }
    situations = [apart("left"), apart("none"), [*fault(10, 60, "partition c"), *apart("failed")]]
    async with recorded(browser, tmp_path, run=history()):
        for records in situations:
            for faults, (operation, cause) in cases.items():
                shown = await explained(browser, records, *faults)
                sentences, offers = shown["member"]
                assert offers == [operation], faults
                assert cause in sentences if cause else "separates" not in sentences
                assert shown["button"] == (not cause and operation)


async def test_separate_pools_are_offered_a_join_that_no_fault_blocks(browser: Chromium, tmp_path: Path) -> None:
    alone = [*apart("none"), saw(20, "a", "b", "none"), saw(20, "b", "a", "none")]
    cases = [
        (
            apart("none"),
            "partition c",
            '"partition c" keeps them apart',
            "heal partition",
        ),
        (apart("none"), "cut a>c", "they do not list each other", "join c b"),
        (alone, "cut all>c", '"cut all>c" keeps them apart', "heal cut all>c"),
        (alone, "cut a>c", "none lists another", "join a,c b"),
        (alone, "cut c udp", "none lists another", "join b,c a"),
    ]
    async with recorded(browser, tmp_path, run=history()):
        for records, active, ending, operation in cases:
            details, offer = (await explained(browser, records, active))["pool"]
            assert details.endswith(ending)
            assert offer == operation


async def test_a_replay_names_the_fault_that_was_active_at_the_time(browser: Chromium, tmp_path: Path) -> None:
    async with recorded(browser, tmp_path, run=history(apart("none"), fault(30, 40, "partition c"))):
        await browser.run("page.select(2); page.seek(35)")
        await shows(browser, "#member", "A partition separates it from a and b.")

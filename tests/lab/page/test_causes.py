"""The page lists each change of a view under the operation that can have caused it, and draws the messages."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from moot.lab.history.history import History
from moot.lab.history.records import Command, Overload, Record, Seen, Sockets
from moot.lab.language.scenario import Scenario, Step
from moot.lab.language.spec import build_spec
from moot.lab.language.syntax import parse_operation
from moot.lab.runs.simulated import run
from tests.lab.page.pages import recorded, shows, text, until
from tests.support.chromium import Chromium
from tests.support.runs import crash, fault, history, saw

pytestmark = pytest.mark.slow
SECTIONS = """
const { sectionsOf } = await import("moot/model/sections.js");
const { STATUSES } = await import("moot/model/state.js");
const short = (member) => page.model.names[member].replace("moot-", "");
const describe = ({ code, subjects }) => `${STATUSES[code]} ${[...subjects].map(short).sort()}`;
const sections = sectionsOf(page.model).filter(({ cause }) => cause?.kind !== "forming");
const title = (cause) => (cause?.display?.text ?? cause?.what ?? "other").replaceAll("moot-", "");
return sections.map(({ cause, rows }) => `${title(cause)}: ${rows.map(describe).join("; ")}`.trim());
"""
"""Each section as a line, such as `kill 3: failed 3`."""


def simulated(*operations: str, size: int = 4) -> History:
    """A run with 20 s between the operations."""
    steps = tuple(Step(at=20.0 * index, do=(parse_operation(text),)) for index, text in enumerate(operations))
    result = run(Scenario(name="causes", cluster=build_spec(size=size), steps=steps, settle=40.0), 1)
    assert not result.error
    return result.history


def did(at: float, text: str) -> Command:
    return Command(at, parse_operation(text))


def all_saw(at: float, subject: str, status: str, observers: str = "abc") -> list[Record]:
    return [saw(at, observer, subject, status) for observer in observers if observer != subject]


def cases() -> list[tuple[History, Sequence[str]]]:
    return [
        (
            simulated("kill 3", "force-leave 3", "prune 3", "start 3"),
            [
                "kill 3: failed 3",
                "force-leave 3 by 1: left 3",
                "prune 3 by 1: none 3",
                "start 3: alive 1,2,4; alive 3",
            ],
        ),
        (
            simulated("force-leave 2", "prune 2", "leave 2"),
            [
                "force-leave 2 by 1: leaving 2; alive 2",
                "prune 2 by 1: leaving 2; alive 2",
                "leave 2: leaving 2; left 2",
            ],
        ),
        (
            simulated("pause 2", "slow 1,3 1ms", "resume 2"),
            ["pause 2: suspect 2; failed 2", "slow 1,3 1ms:", "resume 2: alive 2"],
        ),
        (
            simulated("add 1 alone", "join 5 1", "join 2 1"),
            ["add 1 alone:", "join 5 1: alive 5; alive 1,2,3,4", "join 2 1:"],
        ),
        (  # a kill during a partition
            history(
                [*fault(10, 50, "partition a"), crash(11, "c"), saw(12, "b", "c", "failed")],
                [saw(15, "a", "b", "failed"), saw(15, "a", "c", "failed"), saw(15, "b", "a", "failed")],
                [*fault(51, 90, "loss 1% c"), saw(55, "a", "b", "alive"), saw(55, "b", "a", "alive")],
            ),
            ["partition a: failed a,b", "killed: failed c", "partition a: alive a,b", "loss 1% c:", "loss 1% c:"],
        ),
        (  # overlapping faults
            history(
                [*fault(10, 80, "loss 40% a>b"), *fault(11, 81, "slow c 1s"), *fault(12, 82, "duplicate 9%")],
                [saw(20, "c", "b", "suspect", accuser="a"), saw(21, "c", "b", "alive")],
                [saw(30, "a", "c", "suspect", accuser="a"), saw(31, "a", "c", "alive")],
            ),
            [
                *("loss 40% a>b: suspect b; alive b", "slow c 1s: suspect c; alive c", "duplicate 9%:"),
                *("loss 40% a>b:", "slow c 1s:", "duplicate 9%:"),
            ],
        ),
        (  # nothing explains a failure after a harmless operation, or a leave long after a refuted force-leave
            history(
                [did(5, "force-leave c by a"), saw(5, "a", "c", "leaving"), saw(6, "a", "c", "alive")],
                [did(10, "event deploy by a"), saw(20, "a", "b", "failed"), saw(80, "a", "c", "left")],
            ),
            ["force-leave c by a: leaving c; alive c", "event deploy by a:", "other: failed b; left c"],
        ),
        (  # a member that is reaped
            history(crash(10, "c"), all_saw(11, "c", "failed"), did(20, "heal"), all_saw(30, "c", "none")),
            ["killed: failed c; none c", "heal:"],
        ),
    ]


async def test_each_change_is_listed_under_its_cause(browser: Chromium, tmp_path: Path) -> None:
    runs, expected = zip(*cases(), strict=True)
    async with recorded(browser, tmp_path, **{f"run{index}": run for index, run in enumerate(runs)}):
        found = [await browser.run(f"await page.open('run{index}'); {SECTIONS}") for index in range(len(runs))]
    assert found == list(expected)


async def test_a_replay_has_an_arrow_for_each_message_and_none_for_a_timeout(
    browser: Chromium, tmp_path: Path
) -> None:
    run = simulated("kill 3", size=8)
    failures = [seen for seen in run.of(Seen) if seen.status == "failed"]
    async with recorded(browser, tmp_path, run=run):
        await shows(browser, "#news", "moot-3 as failed")
        arrows = await browser.run("""
            const { messagesOf } = await import("moot/draw/arrows.js");
            document.querySelector(".row .badge.failed + p .link").click();
            const { player, model } = page;
            page.seek(player.replay.to);
            const messages = messagesOf(model, player.traced, player.time);
            return messages.map(({ sender, observer }) => [model.names[sender], model.names[observer]]);
        """)
        assert arrows == [[seen.sender, seen.observer] for seen in failures if seen.sender]
        assert 0 < len(arrows) < len(failures)
        await shows(browser, "#actions", "{0} to {1}, by UDP: {1} now lists moot-3 as failed".format(*arrows[-1]))


async def test_records_that_arrive_late_get_their_true_times(browser: Chromium, tmp_path: Path) -> None:
    run = history()
    run.records[-1:] = [saw(10.2, "b", "c", "failed", sender="a", transport="packet"), saw(10.1, "a", "c", "failed")]
    async with recorded(browser, tmp_path, run=run):
        times = "return page.model.news.between(10, 11).map(({ at, observer }) => [at, observer])"
        assert await browser.run(times) == [[10.2, 1], [10.2, 0]]
        assert await browser.run(f"page.model.reorder(); {times}") == [[10.1, 0], [10.2, 1]]


async def test_a_direct_request_is_marked_and_a_refutation_is_its_outcome(browser: Chromium, tmp_path: Path) -> None:
    request = Command(10.1, parse_operation("force-leave c by a"), seconds=0.1, is_direct=True)
    run = history(request, all_saw(10, "c", "leaving"), all_saw(10.3, "c", "alive"))
    async with recorded(browser, tmp_path, run=run):
        await until(browser, "document.querySelector('.direct')")
        news = await text(browser, "#news")
        assert (
            "force-leave c by a a request that came directly to a < a and b now list c as leaving 2 of 2 know" in news
        )
        assert "c refuted this, and is alive again 2 of 2 know" in news


async def test_a_series_of_overloads_is_one_line(browser: Chromium, tmp_path: Path) -> None:
    drops = [Overload(at, 1, "switch", dropped=20) for at in (11, 12, 13)]
    run = history(Sockets(1, "a", ("packet",)), [*drops, Overload(30, 4, "machine")])
    async with recorded(browser, tmp_path, run=run):
        await shows(browser, "#news", "The machine stood still for 4")
        news = await text(browser, "#news")
        assert news.count("The lab's switch was overloaded, and dropped 60 packets") == 1
        assert "no view" not in news

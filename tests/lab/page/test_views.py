"""Python and the page's JavaScript group views in the same way, and mean the same by "agreed"."""

import json
from pathlib import Path

import pytest
from msgspec import Struct
from msgspec.json import decode

from moot.lab.model.history import History
from moot.lab.model.history.records import Life, LifeEvent, Seen
from moot.lab.model.selectors import CLONE, original_of
from moot.lab.model.views import Status, agreed, groups
from tests.lab.page.pages import recorded
from tests.support.chromium import Chromium


class Vector(Struct, forbid_unknown_fields=True):
    """The views of all running agents, and what follows from them. `suspects` are listed by observer."""

    about: str
    views: dict[str, dict[str, Status]]
    groups: list[list[str]]
    agreed: bool
    suspects: dict[str, list[str]] = {}


VECTORS = decode((Path(__file__).parents[2] / "fixtures/lab/views.json").read_bytes(), type=list[Vector])
READ = """
const { explainPool } = await import("moot/panels/status.js");
const [header, ...records] = LINES.map((line) => JSON.parse(line));
const model = new page.model.constructor(header);
model.add(records);
const groups = model.now.groups();
return {
    groups: groups.map((group) => group.map((agent) => model.names[agent])),
    agreed: groups.length === 1 && model.isPool(model.now, groups[0]),
    summary: explainPool(model, model.now, 100).summary,
};
"""


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector.about)
def test_python(vector: Vector) -> None:
    assert groups(vector.views) == vector.groups
    assert agreed(vector.views) == vector.agreed


def history_of(vector: Vector) -> History:
    history = History(names=sorted({original_of(observer) for observer in vector.views}))
    for observer, view in vector.views.items():
        history.add(Life(0.0, observer, LifeEvent.STARTED, original_of(observer) if CLONE in observer else ""))
        for subject, status in view.items():
            history.add(Seen(0.0, observer, subject, status, subject in vector.suspects.get(observer, [])))
    return history


@pytest.mark.slow
async def test_the_page(browser: Chromium, tmp_path: Path) -> None:
    async with recorded(browser, tmp_path, run=history_of(VECTORS[0])):
        for vector in VECTORS:
            found = await browser.run(f"const LINES = {json.dumps(list(history_of(vector).dump()))}; {READ}")
            assert (found["groups"], found["agreed"]) == (vector.groups, vector.agreed), vector.about
            if len(vector.views) > 1:
                assert found["summary"].endswith("agents agree") == vector.agreed, vector.about

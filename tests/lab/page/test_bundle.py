"""The page's files: imports, the policy of a report, sizes and accessible colours."""

import hashlib
import re
from itertools import combinations
from pathlib import Path

import pytest

from moot.lab.history.history import History
from moot.lab.page.bundle import ASSETS, asset_files, one_file
from tests.lab.page.pages import until
from tests.support.chromium import Chromium

LIT = "b878e7f95dec8a9b6e9b217faca6b6a11bad82ebc44c0caa77419ed83edd81f2"
"""SHA-256 of lit-html.js 3.3.3 as published."""
OWN = [name for name in asset_files(".js") if name != "lit.js"]
STATUSES = ("none", "alive", "suspect", "leaving", "left", "failed")
Colour = tuple[float, float, float]


def test_lit_is_as_published() -> None:
    assert hashlib.sha256((ASSETS / "lit.js").read_bytes()).hexdigest() == LIT
    assert "Copyright (c) 2017 Google LLC" in (ASSETS / "lit.LICENSE").read_text()


@pytest.mark.parametrize("name", OWN)
def test_each_module_is_short_and_turns_no_text_into_markup(name: str) -> None:
    text = (ASSETS / name).read_text()
    assert re.search(r"unsafeHTML|innerHTML|\beval\b", text) is None
    assert max(map(len, text.splitlines())) <= 118
    assert text.count("\n") <= 300


def test_all_modules_are_imported_through_the_import_map() -> None:
    sources = "".join((ASSETS / name).read_text() for name in OWN)
    imported = set(re.findall(r' from "(.*)";$', sources, re.MULTILINE))
    assert {"moot/app.js", *imported} == {f"moot/{name}" for name in asset_files(".js")}


def test_an_empty_report_is_small_enough_to_attach_to_a_ticket() -> None:
    assert len(one_file(History(names=["a"]).dump()).encode()) <= 400_000


@pytest.mark.slow
async def test_markup_in_a_report_cannot_run_scripts(browser: Chromium, tmp_path: Path) -> None:
    """Even if a mistake in escaping lets it in, and it has the nonce of the same report without that markup."""
    lines = list(History(names=["a"]).dump())
    nonce = re.findall(r'nonce="(.*?)"', one_file(lines))[0]
    markup = f"""
        <script>window.ran = "inline"</script>
        <script nonce="{nonce}">window.ran = "nonce"</script>
        <script src="data:text/javascript,window.ran='data'"></script>
        <script type="module" src="data:text/javascript,window.ran='module'"></script>
        <script type="importmap">{{"imports": {{"moot/app.js": "data:text/javascript,window.ran='map'"}}}}</script>
        <script src="beside.js"></script>
        <img src="x" onerror="window.ran = 'handler'">
    """
    (tmp_path / "beside.js").write_text("window.ran = 'file'")
    file = tmp_path / "page.html"
    file.write_text(one_file(lines, verdicts=markup))
    await browser.open(file.as_uri())
    await until(browser, "document.querySelector('.verdict')")
    assert await browser.run("return window.ran") is None


def colours() -> list[dict[str, Colour]]:
    """The colours of the style sheet by name, in the light theme and the dark one."""
    light, dark = (ASSETS / "page.css").read_text().split("@media (prefers-color-scheme: dark)")[:2]
    found = []
    for text in (light, light + dark.partition("* {")[0]):
        pairs = re.findall(r"--([\w-]+): #([0-9a-f]{6});", text)
        found.append({name: _colour(value) for name, value in pairs})
    return found


def _colour(text: str) -> Colour:
    """Linear red, green and blue."""
    parts = [int(text[place : place + 2], 16) / 255 for place in (0, 2, 4)]
    red, green, blue = [part / 12.92 if part <= 0.04045 else ((part + 0.055) / 1.055) ** 2.4 for part in parts]
    return red, green, blue


def contrast(one: Colour, other: Colour) -> float:
    """Return the contrast ratio as defined by WCAG 2."""
    lights = sorted(0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05 for red, green, blue in (one, other))
    return lights[1] / lights[0]


@pytest.mark.parametrize("theme", [0, 1], ids=["light", "dark"])
def test_text_and_shapes_have_enough_contrast(theme: int) -> None:
    found = colours()[theme]
    pairs = [(text, ground) for text in ("text", "faint", "accent", "bad") for ground in ("card", "soft", "page")]
    pairs += [("accent-text", "accent"), *((f"{status}-ink", status) for status in STATUSES)]
    pairs += [("mark-text", mark) for mark in ("good", "bad", "open")]
    assert [(text, ground) for text, ground in pairs if round(contrast(found[text], found[ground]), 1) < 4.5] == []
    shapes = [*(f"{status}-line" for status in STATUSES), "accent", *(f"side-{side}" for side in "abcd")]
    assert {name for name in shapes if contrast(found[name], found["card"]) < 3} == set()


@pytest.mark.parametrize("theme", [0, 1], ids=["light", "dark"])
def test_statuses_differ_without_colour_vision(theme: int) -> None:
    found = colours()[theme]
    for one, other in combinations(STATUSES, 2):
        assert contrast(found[one], found[other]) > 1.1, f"{one} and {other} are the same grey"

"""Builds the live page's HTML, for a server or as one file that works offline.

The scripts are JavaScript modules that import each other as `moot/PATH.js`. An import map tells the browser where
they are: on the server, or in `data:` URLs within the file.
"""

import base64
import gzip
import hashlib
import json
import re
import zlib
from collections.abc import Iterable, Mapping
from html import escape
from pathlib import Path
from string import Template, punctuation
from typing import Final, NamedTuple
from urllib.parse import quote

from moot.http.situations import DESCRIPTIONS
from moot.lab.language.syntax import VERBS

ASSETS: Final = Path(__file__).parent / "assets"
POLICY: Final = "default-src 'none'; base-uri 'none'; form-action 'none'"
"""The common part of both policies. Each kind of page adds its own exceptions."""
_HISTORY_TAG: Final = '<script type="application/gzip" id="history">'
_PLAIN_IN_URL: Final = " " + "".join(char for char in punctuation if char not in "%#")


class ServedPage(NamedTuple):
    """A page, and the Content-Security-Policy to send with it."""

    html: str
    policy: str


def served_page(folder: str) -> ServedPage:
    """Build a page that loads its scripts and its style sheet from a path such as `/assets/1f0c`."""
    import_map = _import_map({"moot/": f"{folder}/"})
    head = [
        f'<link rel="stylesheet" href="{folder}/page.css">',
        f'<script type="importmap">{import_map}</script>',
        f'<script type="module" src="{folder}/app.js"></script>',
    ]
    policy = (
        f"{POLICY}; script-src 'self' 'sha256-{_digest(import_map)}'; style-src 'self'; connect-src 'self'; "
        "img-src 'self' data:; frame-ancestors 'none'"
    )
    return ServedPage(_page(head, "moot"), policy)


def one_file(lines: Iterable[str], title: str = "moot", verdicts: str = "") -> str:
    """Build a page with an embedded history. `verdicts` is the HTML of the section with that id.

    The policy does not allow `data:` scripts, because injected markup could then bring its own. It allows the scripts
    that have the nonce, and the browser passes that permission on to the modules that they import. The nonce is a
    hash of all text that comes from a run, so none of that text can contain it.
    """
    packed = gzip.compress("\n".join(lines).encode("utf-8", "surrogatepass"), compresslevel=6, mtime=0)
    history = base64.b64encode(packed).decode()
    style = (ASSETS / "page.css").read_text(encoding="utf-8")
    nonce = _digest(json.dumps([history, title, verdicts]))
    policy = f"{POLICY}; script-src 'nonce-{nonce}'; style-src 'sha256-{_digest(style)}'; img-src data:"
    head = [
        f'<meta http-equiv="Content-Security-Policy" content="{policy}">',
        f"<style>{style}</style>",
        f'<script type="importmap" nonce="{nonce}">{embedded_modules()}</script>',
        f'<script type="module" nonce="{nonce}">import "moot/app.js";</script>',
    ]
    return _page(head, title, verdicts, history)


def verdicts_in(file: Path, header: str) -> str:
    """The `verdicts` of a page from `one_file`. Empty unless the page's history begins with the line `header`."""
    try:
        page = file.read_text(encoding="utf-8")
        packed = page.rpartition(_HISTORY_TAG)[2].partition("<")[0]
        is_same_run = gzip.decompress(base64.b64decode(packed)).startswith(f"{header}\n".encode())
    except OSError, ValueError, EOFError, zlib.error:
        return ""
    section = re.search(r'^ *<section id="verdicts".*?</section>', page, re.DOTALL | re.MULTILINE)
    return section[0] if section and is_same_run else ""


def asset_files(*suffixes: str) -> dict[str, Path]:
    """The page's files with these suffixes, by relative paths such as `draw/pool.js`."""
    paths = sorted(path for path in ASSETS.rglob("*") if path.suffix in suffixes)
    return {path.relative_to(ASSETS).as_posix(): path for path in paths}


def embedded_modules() -> str:
    """An import map that contains the source of every module."""
    urls = {}
    for name, path in asset_files(".js").items():
        source = f"{path.read_text(encoding='utf-8')}\n//# sourceURL={name}"  # its name in error messages
        urls[f"moot/{name}"] = f"data:text/javascript;charset=utf-8,{quote(source, safe=_PLAIN_IN_URL)}"
    return _import_map(urls)


def _page(head: Iterable[str], title: str, verdicts: str = "", history: str = "") -> str:
    """Fill in index.html. tables.js and source.js read the data at its end."""
    tables = {
        "situations": {situation: description._asdict() for situation, description in DESCRIPTIONS.items()},
        "verbs": {name: verb.arguments for name, verb in VERBS.items()},
    }
    data = f'<script type="application/json" id="tables">{_json_for_script(tables)}</script>'
    if history:
        data += f"\n{_HISTORY_TAG}{history}</script>"
    template = Template((ASSETS / "index.html").read_text(encoding="utf-8"))
    return template.substitute(head="\n".join(head), title=escape(title), verdicts=verdicts, data=data)


def _import_map(urls: Mapping[str, str]) -> str:
    return _json_for_script({"imports": urls})


def _json_for_script(value: object) -> str:
    """JSON that cannot end the <script> element that contains it."""
    return json.dumps(value).replace("<", "\\u003c")


def _digest(text: str) -> str:
    return base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()

"""Bundles the live page's scripts, its style sheet and a history into one file that works offline."""

import base64
import gzip
import hashlib
import json
import re
from collections.abc import Iterable
from functools import cache
from html import escape
from pathlib import Path
from typing import Final

from moot.http.situations import DESCRIPTIONS

ASSETS: Final = Path(__file__).parent / "assets"
POLICY: Final = "default-src 'none'; img-src data:; script-src {script}; style-src {style}"
IMPORT: Final = re.compile(r'^import (\{[^}]*\}) from "\./(\w+)\.js";\n', re.MULTILINE)
EXPORT: Final = re.compile(r"^export (?=(?:async )?(?:const|function|class) (\w+|\[[^]]*\]))", re.MULTILINE)
INDENT_AND_COMMENTS: Final = re.compile(r"^ *(?://.*\n)?", re.MULTILINE)
LIT_EXPORT: Final = re.compile(r"export\{(.*)\};\s*//# sourceMappingURL=.*\s*$")
TITLE: Final = "<title>moot</title>"
STYLE_LINK: Final = '<link rel="stylesheet" href="page.css">'
SCRIPT_LINK: Final = '<script type="module" src="app.js"></script>'
VERDICTS: Final = "<!-- verdicts -->"
SITUATIONS: Final = "<!-- situations -->"


def index_page() -> str:
    """Return index.html with the descriptions of problems, which situations.js reads."""
    table = {situation: description._asdict() for situation, description in DESCRIPTIONS.items()}
    data = json.dumps(table).replace("<", "\\u003c")  # so that no text can end the element
    element = f'<script type="application/json" id="situations">{data}</script>'
    return (ASSETS / "index.html").read_text().replace(SITUATIONS, element)


def one_file(lines: Iterable[str], title: str = "moot", verdicts: str = "") -> str:
    """Build a page with an embedded history. `verdicts` is HTML for the top of the right column."""
    script, style = bundled_script(), (ASSETS / "page.css").read_text()
    history = base64.b64encode(gzip.compress("\n".join(lines).encode("utf-8", "surrogatepass"), 9, mtime=0)).decode()
    policy = POLICY.format(script=_digest(script), style=_digest(style))
    parts = {
        TITLE: f'<meta http-equiv="Content-Security-Policy" content="{policy}">\n<title>{escape(title)}</title>',
        STYLE_LINK: f"<style>{style}</style>",
        SCRIPT_LINK: f'<script type="application/gzip" id="history">{history}</script>\n<script>{script}</script>',
        VERDICTS: verdicts,
    }
    page = index_page()
    for link, part in parts.items():
        assert link in page, f"index.html has no {link}"
        page = page.replace(link, part, 1)
    return page


def bundled_script() -> str:
    """Join all modules into one script. Each module becomes a function that returns its exports."""
    return INDENT_AND_COMMENTS.sub("", "\n".join(map(_as_function, modules("app"))))


@cache
def modules(name: str) -> list[str]:
    """A module and its dependencies, in the order in which they must run."""
    imports = IMPORT.findall((ASSETS / f"{name}.js").read_text())
    return [*dict.fromkeys(module for _, imported in imports for module in modules(imported)), name]


def _as_function(module: str) -> str:
    text = (ASSETS / f"{module}.js").read_text()
    if module == "lit":  # minified: export{a as html,b as render}
        found = LIT_EXPORT.search(text)
        assert found is not None
        pairs = (pair.split(" as ") for pair in found[1].split(","))
        exports = ", ".join(f"{name}: {local}" for local, name in pairs)
        text = text[: found.start()]
    else:
        exports = ", ".join(name.strip("[]") for name in EXPORT.findall(text))
        text = EXPORT.sub("", IMPORT.sub(r"const \1 = module_\2;\n", text))
    return f"const module_{module} = (() => {{\n{text}\nreturn {{ {exports} }};\n}})();"


def _digest(text: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"

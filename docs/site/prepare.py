"""Collects the pages, the files that they link to, and the navigation in build/, for `make site`.

Files keep their paths, so that the same links work in the repository and on the site.
"""

import json
import os
import re
import shutil
import sys
import tarfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
DOCS = ROOT / "docs"
INDEX = DOCS / "index.md"
BUILD = ROOT / "build"
PAGES = BUILD / "pages"

CODE_OR_LINK = re.compile(r"(`+).*?\1|\]\((?P<target>[^):#\s]+)(?=[)#])", re.DOTALL)
ENTRY = re.compile(r"^- \[(.+?)\]\((.+?)\)", re.MULTILINE)
IMAGES = (".gif", ".png", ".svg")


def site_path(source: Path) -> Path:
    """The path of a file's copy, relative to PAGES. Everything except an image becomes a page."""
    path = source.relative_to(ROOT)
    return path if path.suffix in (".md", *IMAGES) else Path(f"{path}.md")


def pack(folder: Path) -> str:
    """Write an archive of a folder beside its page, and return a paragraph that links to it."""
    path = folder.relative_to(ROOT)
    name = f"{folder.name}.tar.gz"

    def publishable(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        hidden = Path(entry.name).name.startswith((".", "_"))
        entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
        return None if hidden else entry

    with tarfile.open(PAGES / path.with_name(name), "w:gz") as archive:
        archive.add(folder, path, filter=publishable)
    return f"\n[Download this folder]({name}). `tar xf {name}` unpacks it as `{path}`.\n"


def markdown(source: Path) -> str:
    """The text of a page, or a page that shows a source file or lists a folder."""
    if source.suffix == ".md":
        return source.read_text()
    if source.is_dir():
        body = "".join(f"- [{file.name}]({source.name}/{file.name})\n" for file in sorted(source.glob("[!._]*")))
    else:
        body = f"````{source.suffix.lstrip('.')}\n{source.read_text().rstrip()}\n````\n"
    return f"---\nsearch: {{exclude: true}}\n---\n# {source.relative_to(ROOT)}\n\n{body}"


def collect(source: Path) -> Path:
    """Copy a file and everything that it links to, and return the path of the copy."""
    copy = PAGES / site_path(source)

    def convert(found: re.Match[str]) -> str:
        if found["target"] is None:
            # in a table's inline code, GitHub needs a backslash before a pipe, but Zensical would show it
            return found[0].replace(r"\|", "|") if found[1] == "`" else found[0]
        target = (source.parent / found["target"]).resolve()
        if not (target.exists() and target.is_relative_to(ROOT)):
            sys.exit(f"{source.relative_to(ROOT)}: broken link to {found['target']}")
        return f"]({os.path.relpath(collect(target), copy.parent)}"

    if not copy.exists():
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.touch()  # pages link to each other in cycles
        if source.suffix in IMAGES:
            shutil.copyfile(source, copy)
        else:
            download = pack(source) if source.is_dir() else ""
            copy.write_text(CODE_OR_LINK.sub(convert, markdown(source)) + download)
    return copy


def navigation() -> list[object]:
    """The sections of the index, in Zensical's format. Exits if the index omits a page."""
    items: list[object] = [{"Introduction": "README.md"}, {"All pages": str(site_path(INDEX))}]
    missing = set(DOCS.rglob("*.md")) - {INDEX}
    for section in INDEX.read_text().split("\n## ")[1:]:
        heading, _, entries = section.partition("\n")
        pages = {title: (DOCS / target).resolve() for title, target in ENTRY.findall(entries)}
        items.append({heading: [{title: str(site_path(page))} for title, page in pages.items()]})
        missing -= set(pages.values())
    if missing:
        sys.exit(f"docs/index.md does not list {', '.join(str(site_path(page)) for page in sorted(missing))}")
    return items


def main() -> None:
    shutil.rmtree(PAGES, ignore_errors=True)
    collect(INDEX)
    settings = (HERE / "zensical.yml").read_text()
    (BUILD / "zensical.yml").write_text(f"{settings}nav: {json.dumps(navigation())}\n")


if __name__ == "__main__":
    main()

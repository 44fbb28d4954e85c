"""Rules for layout and style that ruff and import-linter cannot express. `make lint` runs this file."""

import ast
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

ROOT = Path(__file__).parents[1]
PACKAGES = ("agent", "cli", "gossip", "http", "lab")
CODE = [path for folder in (*PACKAGES, "src/moot/common") for path in sorted((ROOT / folder).rglob("*.py"))]
PYTHON = [*CODE, *(path for folder in ("tests", "bench", "docs") for path in sorted((ROOT / folder).rglob("*.py")))]
SEEDED = ("gossip", "lab/language", "lab/history", "lab/world", "lab/interpreter")
SHADOWED = {"queue", "types", "select", "random", "time", "logging", "signal"}


def test_the_protocol_and_the_simulator_use_no_global_randomness() -> None:
    calls = [
        f"{path.relative_to(ROOT)}:{node.lineno} calls {ast.unparse(node.func)}"
        for path in CODE
        if any(path.is_relative_to(ROOT / folder) for folder in SEEDED)
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and re.fullmatch(r"random\.(?!Random$)\w+", ast.unparse(node.func))
    ]
    assert calls == []


def test_the_symlinks_join_the_folders_and_http_stays_a_plain_folder() -> None:
    for name in PACKAGES:
        link = ROOT / "src" / "moot" / name
        assert link.is_symlink()
        assert link.readlink() == Path("..") / ".." / name
    assert not (ROOT / "http" / "__init__.py").exists()


def test_the_http_folder_does_not_shadow_the_standard_library() -> None:
    code = "import http.client, http.server, moot.http.server; print(http.client.__file__)"
    assert str(ROOT) not in subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True)


@pytest.mark.parametrize("path", CODE, ids=lambda path: str(path.relative_to(ROOT)))
def test_a_module_has_a_docstring_and_swallows_no_exception(path: Path) -> None:
    text = path.read_text()
    assert path.stem not in SHADOWED
    tree = ast.parse(text)
    assert not text.strip() or ast.get_docstring(tree), "the module has no docstring"
    for node in ast.walk(tree):
        if isinstance(node, ast.ExceptHandler):
            assert node.type is not None, f"line {node.lineno} catches everything"
            assert not isinstance(node.body[0], ast.Pass), f"line {node.lineno} should use contextlib.suppress"


def test_suppressed_warnings_and_broad_excepts_give_a_reason() -> None:
    unexplained = re.compile(
        r"#\s*(noqa(:[\w, ]+)?|type: ignore(\[[\w, -]+\])?)$|except (Base)?Exception( as \w+)?:$"
    )
    violations = [
        f"{path.relative_to(ROOT)}:{number} gives no reason"
        for path in PYTHON
        for number, line in enumerate(path.read_text().splitlines(), start=1)
        if unexplained.search(line)
    ]
    assert violations == []


def test_the_lock_file_and_the_declared_dependencies_agree() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    declared = [*project["project"]["dependencies"], *project["dependency-groups"]["dev"]]
    locked = {}
    for line in (ROOT / "requirements.lock").read_text().splitlines():
        if line and not line.startswith("#"):
            requirement = Requirement(line)
            (pin,) = requirement.specifier
            assert pin.operator == "=="
            locked[requirement.name] = pin.version
    for text in declared:
        requirement = Requirement(text)
        assert requirement.specifier.contains(locked[requirement.name]), f"{text} does not match the lock file"


def test_the_lock_file_names_no_package_index() -> None:
    text = (ROOT / "requirements.lock").read_text()
    assert "://" not in text
    assert "--index-url" not in text
    assert "--find-links" not in text

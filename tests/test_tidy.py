"""Rules for imports, layout and style."""

import ast
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
from packaging.requirements import Requirement

ROOT = Path(__file__).parents[1]
CODE = [
    path for folder in ("agent", "cli", "gossip", "http", "lab") for path in sorted((ROOT / folder).rglob("*.py"))
]
PYTHON = [*CODE, *sorted((ROOT / "tests").rglob("*.py")), *sorted((ROOT / "bench").rglob("*.py"))]

LEAVES = {f"gossip.{path.stem}" for path in (ROOT / "gossip").glob("[!_]*.py")}
MESSAGES = {
    "gossip.swim.messages",
    "gossip.swim.members",
    "gossip.serf.messages",
}
PURE_FORBIDDEN = {"trio", "socket", "time", "os", "logging", "asyncio", "threading", "select", "ssl", "subprocess"}
SHADOWED = {"queue", "types", "select", "random", "time", "logging", "signal"}

MAY_IMPORT: dict[str, set[str]] = {
    "gossip.swim": LEAVES | {"gossip.swim", "gossip.wire"},
    "gossip.serf": LEAVES | {"gossip.swim", "gossip.serf", "gossip.wire"},
    "gossip.wire": LEAVES | MESSAGES | {"gossip.wire"},
    "gossip.faults": LEAVES | {"gossip.faults"},
    "gossip.net": LEAVES | {"gossip.swim", "gossip.serf", "gossip.wire", "gossip.faults", "gossip.net"},
    "gossip.sim": LEAVES | {"gossip.swim", "gossip.serf", "gossip.wire", "gossip.faults", "gossip.sim"},
    "http": {"gossip", "http", ""},
    "agent.testing": {"gossip", "http", "agent"},
    "agent.pytest_plugin": {"agent"},
    "agent": {"gossip", "http", "agent", ""},
}
"""The parts of moot that each package may import. `""` is the package moot itself (its version)."""
PURE = ("gossip.swim", "gossip.serf", "gossip.wire")
THIRD_PARTY = {
    "gossip.pack": {"msgpack"},
    "gossip.expressions": {"re2"},
    "gossip.faults": {"msgspec"},
    "gossip.swim": {"msgspec"},
    "gossip.serf": {"msgspec"},
    "gossip.wire": {"cryptography", "msgspec"},
    "gossip.net": {"trio", "msgspec", "ifaddr"},
    "gossip.sim": {"msgspec"},
    "http": {"trio", "httptools", "msgspec", "prometheus_client"},
    "agent": {"trio", "click", "msgpack", "msgspec", "cryptography", "lark"},
    "agent.testing": {"anyio"},
    "agent.pytest_plugin": {"pytest"},
}


def module_of(path: Path) -> str:
    """`gossip/swim/core.py` as `gossip.swim.core`; a package's `__init__` as the package."""
    parts = list(path.relative_to(ROOT).with_suffix("").parts)
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def package_of(module: str) -> str:
    """The module's key in MAY_IMPORT, or the module itself if it is a leaf."""
    for package in MAY_IMPORT:
        if module == package or module.startswith(package + "."):
            return package
    return module


def imports(path: Path) -> Iterator[tuple[int, str]]:
    """Every module that a file imports, with its line; `from x import y` gives x."""
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}:{node.lineno} imports relatively"
            assert node.module is not None
            yield node.lineno, node.module


def covered(module: str, allowed: set[str]) -> bool:
    """Whether a module is in the list, or in a package of the list."""
    return any(module == entry or (entry and module.startswith(entry + ".")) for entry in allowed)


def test_every_package_imports_only_what_the_layers_allow() -> None:
    violations = []
    for path in CODE:
        package = package_of(module_of(path))
        allowed = MAY_IMPORT.get(package, LEAVES)
        outside = THIRD_PARTY.get(package, set())
        for line, name in imports(path):
            top = name.split(".")[0]
            if top == "moot":
                good = covered(name.removeprefix("moot").removeprefix("."), allowed)
            else:
                good = top in sys.stdlib_module_names or top in outside
            if not good:
                violations.append(f"{path.relative_to(ROOT)}:{line} imports {name}")
    assert violations == []


def test_the_pure_packages_have_no_clock_socket_log_or_global_random() -> None:
    violations = []
    for path in CODE:
        package = package_of(module_of(path))
        if package not in PURE and package not in LEAVES:
            continue
        for line, name in imports(path):
            if name.split(".")[0] in PURE_FORBIDDEN:
                violations.append(f"{path.relative_to(ROOT)}:{line} imports {name}")
        violations += [
            f"{path.relative_to(ROOT)}:{node.lineno} calls {ast.unparse(node.func)}"
            for node in ast.walk(ast.parse(path.read_text()))
            if isinstance(node, ast.Call) and re.fullmatch(r"random\.(?!Random$)\w+", ast.unparse(node.func))
        ]
    assert violations == []


def test_the_symlinks_join_the_folders_and_http_stays_a_plain_folder() -> None:
    for name in ("agent", "cli", "gossip", "http", "lab"):
        link = ROOT / "src" / "moot" / name
        assert link.is_symlink()
        assert link.readlink() == Path("..") / ".." / name
    assert not (ROOT / "http" / "__init__.py").exists()


def test_the_http_folder_does_not_shadow_the_standard_library() -> None:
    code = "import http.client, http.server, moot.http.server; print(http.client.__file__)"
    assert str(ROOT) not in subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True)


@pytest.mark.parametrize("path", CODE, ids=lambda path: str(path.relative_to(ROOT)))
def test_files_and_functions_stay_readable(path: Path) -> None:
    text = path.read_text()
    assert text.count("\n") <= 500
    assert path.stem not in SHADOWED
    tree = ast.parse(text)
    assert not text.strip() or ast.get_docstring(tree), "the module has no docstring"
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            assert node.end_lineno is not None
            length = node.end_lineno - node.lineno + 1
            assert length <= 60, f"{node.name} has {length} lines"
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

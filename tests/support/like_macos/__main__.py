"""Prepares the environment, and executes the command."""

import ast
import os
import resource
import sys
from collections.abc import Iterator
from importlib.resources import files
from pathlib import Path
from types import SimpleNamespace

MODULES = ("os", "socket", "signal", "time", "fcntl", "resource", "errno", "select")
FILES_DEFAULT = 256


def names_in(statements: list[ast.stmt], platform: str) -> Iterator[str]:
    """The names that a type stub defines on a platform."""
    variables = {"sys": SimpleNamespace(platform=platform, version_info=sys.version_info)}
    for node in statements:
        match node:
            case ast.If():
                is_true = eval(compile(ast.Expression(node.test), "stub", "eval"), variables)
                yield from names_in(node.body if is_true else node.orelse, platform)
            case ast.FunctionDef(name=name) | ast.ClassDef(name=name) | ast.AnnAssign(target=ast.Name(id=name)):
                yield name
            case ast.Assign(targets=[ast.Name(id=name)]):
                yield name
            case ast.ImportFrom():
                yield from (alias.asname for alias in node.names if alias.asname)


def missing_names() -> Iterator[str]:
    """Names such as `os.pidfd_open`. They come from the stubs that mypy ships, so nobody maintains a list."""
    stubs = files("mypy") / "typeshed" / "stdlib"
    for module in MODULES:
        stub = stubs / module / "__init__.pyi" if (stubs / module).is_dir() else stubs / f"{module}.pyi"
        statements = ast.parse(stub.read_text()).body
        missing = set(names_in(statements, "linux")) - set(names_in(statements, "darwin"))
        yield from (f"{module}.{name}" for name in sorted(missing))


def main(command: list[str]) -> None:
    if not command:
        sys.exit("usage: python -m tests.support.like_macos COMMAND...")
    paths = [str(Path(__file__).with_name("startup")), os.environ.get("PYTHONPATH")]
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
    os.environ["LIKE_MACOS_MISSING"] = " ".join(missing_names())
    resource.setrlimit(resource.RLIMIT_NOFILE, (FILES_DEFAULT, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    os.execvp(command[0], command)


if __name__ == "__main__":
    main(sys.argv[1:])

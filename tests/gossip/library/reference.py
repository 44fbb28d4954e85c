"""Generates docs/reference/python-api.md from the signatures and docstrings of the names that moot exports."""

import ast
import inspect
import itertools
from collections.abc import Iterator, Sequence
from types import ModuleType
from typing import get_args

import moot
import moot.lab
import moot.testing
from moot.lab.checks.checker import Checker
from moot.lab.checks.registry import CHECKERS
from moot.lab.history.records import Record

INTRODUCTION = """\
# Python reference

These are all the names that moot exports. `make docs` generates this page from the docstrings.

- [`moot`](#moot) makes your program a member of a pool. [The guide](../guides/program.md) shows how.
- [`moot.testing`](#moottesting) runs clusters in your tests. [The guide](../guides/testing.md) has examples.
- [`moot.lab`](#mootlab) has what you need to write [your own checks](checkers.md#own-checkers).
"""
DESCRIBED_ELSEWHERE = {
    "Settings": "The scenario reference lists [the keys](scenarios.md#settings).",
    "LifeEvent": "The values of `Life.what`. Each is also a string, such as `killed`.",
    "Views": "A mapping in which `views[observer][member]` is the status with which the observer lists the member.",
}
"""The text that replaces the description of these names."""
INTERNAL = {
    *("BaseCluster.__init__", "BaseCluster.snapshot", "AsyncCluster.of", "Run.__init__", "Run.qualify"),
    *("ApiClient.call", "ApiClient.decode", "ApiClient.get", "ApiClient.get_filtered", "ApiClient.stream"),
    *("History.add", "History.header", "Verdict.noting", "Verdict.described_by"),
}
"""Methods of exported classes that only moot itself calls."""
SIGNATURE_WIDTH = 100
Function = ast.FunctionDef | ast.AsyncFunctionDef


def reference() -> str:
    parts = [INTRODUCTION.strip()]
    described: set[str] = set()
    for module in (moot, moot.testing, moot.lab):
        parts += describe_module(module, described)
        described.update(module.__all__)
    return "\n\n".join(parts) + "\n"


def describe_module(module: ModuleType, described: set[str]) -> Iterator[str]:
    yield f"## {module.__name__}"
    if repeated := [f"[`{name}`](#{name.lower()})" for name in module.__all__ if name in described]:
        yield f"This module also exports {' and '.join(repeated)}."
    checks = {name: cls for name, cls in CHECKERS.items() if cls.__name__ in module.__all__}
    records = [each for each in get_args(Record) if each.__name__ in module.__all__]
    for name in module.__all__:
        value = getattr(module, name)
        if name in described or value in checks.values() or value in records:
            continue
        if name in DESCRIBED_ELSEWHERE:
            yield from (f"### {name}", DESCRIBED_ELSEWHERE[name])
        elif isinstance(value, type):
            yield from describe_class(value)
        else:
            yield from describe_function(definition(value), f"### {name}()")
    if records:
        yield from describe_records(records)
    if checks:
        yield from describe_checks(checks)


def describe_records(records):
    yield "### Records"
    yield (
        "Pass one of these types to `History.of`. [The history file](scenarios.md#the-history-file) describes "
        "them under their `t`, with their fields. Each also has the time `at`, and an `operation` has its `verb`."
    )
    rows = [f"| `{each.__name__}` | `{each.__struct_config__.tag}` |" for each in records]
    yield "\n".join(["| class | `t` |", "| --- | --- |", *rows])


def describe_checks(checks: dict[str, type[Checker]]) -> Iterator[str]:
    yield "### Checks"
    yield (
        "Pass one to `check`, as in `cluster.check(Detection(within=10))`. "
        "The keyword arguments are [the check's parameters](checkers.md#built-in-checkers)."
    )
    rows = [f"| `{cls.__name__}` | `{name}` |" for name, cls in checks.items()]
    yield "\n".join(["| class | check |", "| --- | --- |", *rows])


def definition(value: object) -> Function | ast.ClassDef:
    (node,) = ast.parse(inspect.getsource(value)).body  # type: ignore[arg-type]  # a class or a function
    assert isinstance(node, Function | ast.ClassDef)
    return node


def docstring(node: Function | ast.ClassDef) -> str:
    text = ast.get_docstring(node)
    assert text, f"{node.name} has no docstring"
    return text


def describe_function(node: Function | ast.ClassDef, heading: str) -> Iterator[str]:
    assert isinstance(node, Function)
    yield from (heading, signature(node), docstring(node))


def signature(node: Function) -> str:
    """A block of code with a function's decorators, parameters and result."""
    decorators = "".join(f"@{ast.unparse(decorator)}\n" for decorator in node.decorator_list)
    start = f"{'async def' if isinstance(node, ast.AsyncFunctionDef) else 'def'} {node.name}("
    end = f") -> {return_type(node)}: ..."
    listed = [parameter for parameter in parameters(node.args) if parameter != "self"]
    between = ", ".join(listed)
    if len(start + between + end) > SIGNATURE_WIDTH:
        between = "\n" + "".join(f"    {parameter},\n" for parameter in listed)
    return f"```python\n{decorators}{start}{between}{end}\n```".replace("'", '"')


def return_type(node: Function) -> str:
    assert node.returns is not None
    return ast.unparse(node.returns).strip("'")


def parameters(arguments: ast.arguments) -> Iterator[str]:
    def describe(argument: ast.arg, default: ast.expr | None) -> str:
        return ast.unparse(argument) + (f" = {ast.unparse(default)}" if default else "")

    positional = [*arguments.posonlyargs, *arguments.args]
    required = [None] * (len(positional) - len(arguments.defaults))
    for argument, default in zip(positional, [*required, *arguments.defaults], strict=True):
        yield describe(argument, default)
        if [argument] == arguments.posonlyargs[-1:]:
            yield "/"
    if arguments.vararg or arguments.kwonlyargs:
        yield f"*{ast.unparse(arguments.vararg) if arguments.vararg else ''}"
    yield from map(describe, arguments.kwonlyargs, arguments.kw_defaults, strict=False)
    if arguments.kwarg:
        yield f"**{ast.unparse(arguments.kwarg)}"


def describe_class(cls: type) -> Iterator[str]:
    yield f"### {cls.__name__}"
    yield docstring(definition(cls))
    if issubclass(cls, Exception):
        bases = [f"`{base.__name__}`" for base in cls.__mro__[1:] if base.__name__ in (*moot.__all__, "ValueError")]
        if bases:
            yield f"It is also a {' and a '.join(bases)}."
        return
    if cls is moot.BlockingHandle:  # its docstring refers to AsyncHandle
        return
    body = body_of(cls)
    # the implementation of an overloaded method comes last, and replaces the overloads here
    functions = {
        each.name: each
        for each in body
        if isinstance(each, Function) and f"{cls.__name__}.{each.name}" not in INTERNAL
    }
    if "__init__" in functions and cls.__name__ in moot.testing.__all__:  # users create no other classes
        yield signature(functions["__init__"])
    public = [function for name, function in functions.items() if not name.startswith("_")]
    properties = [function for function in public if "property" in map(ast.unparse, function.decorator_list)]
    rows = [*attributes(body), *((f"{each.name}: {return_type(each)}", docstring(each)) for each in properties)]
    if rows:
        yield table_of(rows, "key" if issubclass(cls, dict) else "attribute")
    for function in public:
        if function not in properties:
            yield from describe_function(function, f"#### {cls.__name__}.{function.name}()")


def body_of(cls: type) -> list[ast.stmt]:
    """The statements of a class, after those of its bases in the same module that have no section of their own."""
    node = definition(cls)
    assert isinstance(node, ast.ClassDef)
    neighbours = vars(inspect.getmodule(cls))
    # the names come from the source, because a TypedDict forgets its bases
    names = [ast.unparse(base).partition("[")[0] for base in node.bases]
    bases = [neighbours[name] for name in names if name in neighbours and name not in moot.testing.__all__]
    return [*(each for base in bases if base.__module__ == cls.__module__ for each in body_of(base)), *node.body]


def table_of(rows: Sequence[tuple[str, str]], heading: str) -> str:
    cells = [(name.replace("|", r"\|"), " ".join(text.split())) for name, text in rows if not name.startswith("_")]
    return "\n".join(
        [f"| {heading} | meaning |", "| --- | --- |", *(f"| `{name}` | {text} |" for name, text in cells)]
    )


def attributes(body: list[ast.stmt]) -> Iterator[tuple[str, str]]:
    """The fields and enum members that a docstring follows, each with that docstring."""
    for statement, following in itertools.pairwise(body):
        match statement, following:
            case ast.AnnAssign(target, annotation), ast.Expr(ast.Constant(str(text))):
                yield f"{ast.unparse(target)}: {ast.unparse(annotation)}", text
            case ast.Assign(), ast.Expr(ast.Constant(str(text))):
                yield ast.unparse(statement).replace("'", '"'), text

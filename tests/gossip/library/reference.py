"""Generates docs/reference/python-api.md from the signatures and docstrings of the names that `moot` exports."""

import ast
import inspect
import itertools
from collections.abc import Iterator

import moot

INTRODUCTION = """\
# Python reference

These are all the names that `moot` exports. [The guide](../guides/program.md) shows how to use them. `make docs` generates this page from the docstrings.
"""  # noqa: E501 - pages have longer lines
SIGNATURE_WIDTH = 100
Function = ast.FunctionDef | ast.AsyncFunctionDef


def reference() -> str:
    parts = [INTRODUCTION.strip()]
    for name in moot.__all__:
        value = getattr(moot, name)
        parts += describe_class(value) if isinstance(value, type) else describe_function(definition(value), "##")
    return "\n\n".join(parts) + "\n"


def definition(value: object) -> Function | ast.ClassDef:
    (node,) = ast.parse(inspect.getsource(value)).body  # type: ignore[arg-type]  # a class or a function
    assert isinstance(node, Function | ast.ClassDef)
    return node


def docstring(node: Function | ast.ClassDef) -> str:
    text = ast.get_docstring(node)
    assert text, f"{node.name} has no docstring"
    return text


def describe_function(node: Function | ast.ClassDef, heading: str, owner: str = "") -> Iterator[str]:
    assert isinstance(node, Function)
    node.args.args = [argument for argument in node.args.args if argument.arg != "self"]
    keyword = "async def" if isinstance(node, ast.AsyncFunctionDef) else "def"
    returns = return_type(node)
    signature = f"{keyword} {node.name}({', '.join(parameters(node.args))}) -> {returns}: ..."
    if len(signature) > SIGNATURE_WIDTH:
        lines = "".join(f"    {parameter},\n" for parameter in parameters(node.args))
        signature = f"{keyword} {node.name}(\n{lines}) -> {returns}: ..."
    yield f"{heading} {owner}{node.name}()"
    yield f"```python\n{signature}\n```".replace("'", '"')
    yield docstring(node)


def return_type(node: Function) -> str:
    assert node.returns is not None
    return ast.unparse(node.returns).strip("'")


def parameters(arguments: ast.arguments) -> Iterator[str]:
    def describe(argument: ast.arg, default: ast.expr | None) -> str:
        return ast.unparse(argument) + (f" = {ast.unparse(default)}" if default else "")

    required = [None] * (len(arguments.args) - len(arguments.defaults))
    yield from map(describe, arguments.args, [*required, *arguments.defaults])
    if arguments.kwonlyargs:
        yield "*"
        yield from map(describe, arguments.kwonlyargs, arguments.kw_defaults)


def describe_class(cls: type) -> Iterator[str]:
    yield f"## {cls.__name__}"
    node = definition(cls)
    assert isinstance(node, ast.ClassDef)
    yield docstring(node)
    if issubclass(cls, Exception):
        bases = [f"`{base.__name__}`" for base in cls.__mro__[1:] if base.__name__ in (*moot.__all__, "ValueError")]
        if bases:
            yield f"It is also a {' and a '.join(bases)}."
        return
    if cls is moot.BlockingHandle:  # its docstring refers to AsyncHandle
        return
    ancestors = [definition(base) for base in reversed(cls.__mro__) if base.__module__ == cls.__module__]
    body = [statement for ancestor in ancestors for statement in ancestor.body]
    functions = [each for each in body if isinstance(each, Function) and not each.name.startswith("_")]
    rows = [f"| `{name}` | {text} |" for name, text in attributes(body)]
    properties = [function for function in functions if function.decorator_list]
    rows += [f"| `{each.name}: {return_type(each)}` | {docstring(each)} |" for each in properties]
    if rows:
        yield "\n".join(["| attribute | meaning |", "| --- | --- |", *rows])
    for function in functions:
        if function not in properties:
            yield from describe_function(function, "###", f"{cls.__name__}.")


def attributes(body: list[ast.stmt]) -> Iterator[tuple[str, str]]:
    """The fields and enum members that a docstring follows, each with that docstring."""
    for statement, following in itertools.pairwise(body):
        match statement, following:
            case ast.AnnAssign(target, annotation), ast.Expr(ast.Constant(str(text))):
                yield f"{ast.unparse(target)}: {ast.unparse(annotation)}", text
            case ast.Assign(), ast.Expr(ast.Constant(str(text))):
                yield ast.unparse(statement).replace("'", '"'), text

"""The recorded cases of tests/vectors/http, whose README describes their fields, and how a response is compared."""

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from tests.api.servers import Answer

VECTORS = Path(__file__).parent.parent / "vectors" / "http"
CASES: dict[str, dict[str, Any]] = {
    f"{file.stem}/{case['id']}": case
    for file in sorted(VECTORS.glob("*.json"))
    for case in json.loads(file.read_text())["cases"]
}
"""By `file/id`."""

WORDS = {
    "any": ".*",
    "bool": "true|false",
    "bool-or-null": "true|false|null",
    "number": "-?[0-9][0-9.e+-]*",
    "port": "[0-9]{1,5}",
    "uint8": "[0-9]{1,3}",
    "string": '".*"',
    "list-or-null:string": r'null|\[("[^"]*"(, )?)*\]',
    "intstr": '"-?[0-9]+"',
    "ip": '"[0-9a-f.:]+"',
    "version": r'"v?[0-9]+(\.[0-9]+)*[0-9A-Za-z.+~-]*"',
    "uuid": '"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"',
    "duration": r'"-?([0-9]+(\.[0-9]+)?(h|m|s|ms|µs|ns))+"',
}
"""Words of a shape, and the JSON that they stand for as a regular expression."""
ABSENT = "(absent)"


def check(expected: Mapping[str, Any], answer: Answer) -> None:
    """Compare a response with what a case expects."""
    assert answer.status == expected["status"], answer.text
    headers = expected.get("headers", {}) | dict.fromkeys(expected.get("no_headers", ()))
    assert {name: answer.headers.get(name.lower()) for name in headers} == headers
    assert answer.text == expected.get("body_text", answer.text)
    assert re.search(expected.get("body_regex", ""), answer.text), answer.text
    assert not re.search(expected.get("body_not_regex", "(?!)"), answer.text), answer.text
    if "body_json" in expected:
        assert mismatch(expected["body_json"], answer.json()) == ""
    if "sample_json" in expected:
        assert paths(expected["sample_json"]) - paths(answer.json()) == set()


def mismatch(shape: object, value: object, path: str = "$") -> str:
    """The first difference between a JSON value and a shape; empty if there is none."""
    parts: list[tuple[object, object, str]] = []
    match shape, value:
        case dict(), dict():
            wanted = dict.fromkeys(value, shape.get("*", ABSENT)) | {key: shape[key] for key in shape if key != "*"}
            parts = [(wanted[key], value.get(key, ABSENT), f"{path}.{key}") for key in wanted]
        case ["*" | "+" as count, each], list() if value or count == "*":
            parts = [(each, item, f"{path}[]") for item in value]
        case list(), list() if len(shape) == len(value):
            parts = [(each, item, f"{path}[]") for each, item in zip(shape, value, strict=True)]
        case str(), _ if shape.startswith("<regex:"):
            return "" if re.search(shape[7:-1], str(value)) else f"{path}: {value!r} does not match {shape}"
        case str(), _ if shape[1:-1] in WORDS and value != ABSENT:
            text = json.dumps(value, ensure_ascii=False)
            return "" if re.fullmatch(WORDS[shape[1:-1]], text) else f"{path}: {text} is no {shape}"
        case _ if type(shape) is not type(value) or shape != value:
            return f"{path}: {value!r} instead of {shape!r}"
    return next((found for part in parts if (found := mismatch(*part))), "")


def paths(value: object, path: str = "$") -> set[str]:
    """The keys of a JSON value, each with those above it."""
    match value:
        case dict():
            return {path}.union(*(paths(item, f"{path}.{key}") for key, item in value.items()))
        case list():
            return {path}.union(*(paths(item, f"{path}[]") for item in value))
    return {path}

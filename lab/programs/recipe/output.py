"""Finds the members or a value in what a program has returned."""

import hashlib
import re
from collections.abc import Mapping
from typing import Final, NamedTuple

import msgspec

from moot.common.decoding import decode_json
from moot.common.errors import MootError
from moot.common.text import without_colours
from moot.lab.language.views import IP_ADDRESS
from moot.lab.programs.recipe.model import JsonPath, ListedStatus, MemberList, ValueSource

TEXT_MAX: Final = 200
"""The maximum length of a name, an address or a value, in characters."""
LINE_MAX: Final = 1000
"""Patterns see this many characters of each line of a member list."""
EXCERPT_MAX: Final = 400
MEMBERS_MAX: Final = 1000
COMMON_STATUSES: Final[Mapping[ListedStatus, tuple[str, ...]]] = {
    "alive": ("alive", "up", "ok", "healthy", "active", "online", "connected", "running", "true"),
    "suspect": ("suspect", "suspected"),
    "leaving": ("leaving",),
    "left": ("left",),
    "failed": ("failed", "dead", "down", "unhealthy", "unreachable", "offline", "disconnected", "false"),
    "none": ("none",),
}
"""The words that a recipe need not translate."""


class Mismatch(MootError):
    """A program's output is not what its recipe describes. The message has the remedy."""


class Entry(NamedTuple):
    """A member as a program lists it. Either the name or the address may be empty."""

    name: str
    address: str
    status: ListedStatus


def excerpt(output: bytes) -> str:
    """A program's output as one printable line. Long output keeps both ends, because the reason often comes last."""
    if len(output) > EXCERPT_MAX:
        half = EXCERPT_MAX // 2
        output = output[:half] + b" ... " + output[-half:]
    text = " ".join(without_colours(output.decode(errors="replace")).split())
    return "".join(character if character.isprintable() else "?" for character in text) or "(nothing)"


def parse_members(how: MemberList, output: bytes) -> list[Entry]:
    """Omits entries without a name and an address, which stand for peers that are not known yet. Raises Mismatch."""
    entries = _from_lines(how, output) if how.lines else _from_json(how, output)
    if len(entries) > MEMBERS_MAX:
        raise Mismatch(f"the list has more than {MEMBERS_MAX} entries; check that it is the member list")
    return [entry for entry in entries if entry.name or entry.address]


def parse_value(how: ValueSource, output: bytes) -> str | None:
    """A value as text, or None if `default` applies. JSON strings lose their quotes, and null is empty.

    Raises Mismatch.
    """
    if how.path:
        document = _decode(output, "remove `path`, or use `pattern`")
        try:
            text = _text(_follow(document, how.path, "path"))
        except Mismatch as error:
            if how.default is None:
                raise Mismatch(f"{error}, or set `default` if the value can be absent") from None
            return None
    else:
        text = output.decode(errors="replace").strip()
        if not how.pattern and (text == "null" or text.startswith('"')):
            try:
                text = _text(decode_json(text, str | None))
            except msgspec.DecodeError:
                return _shortened(text)
    if how.pattern:
        match = re.search(how.pattern, text, re.MULTILINE)
        if match is None:
            if how.default is None:
                raise Mismatch("`pattern` does not match; correct it, or set `default` if the value can be absent")
            return None
        text = (match[1] or "") if match.re.groups else match[0]
    return _shortened(text)


def _from_lines(how: MemberList, output: bytes) -> list[Entry]:
    pattern = re.compile(how.lines if isinstance(how.lines, str) else r"(?P<name>\S+)")
    entries = []
    for line in output.decode(errors="replace").splitlines():
        if match := pattern.search(line[:LINE_MAX]):
            groups = match.groupdict(default="")
            entries.append(_entry(how, groups.get("name", ""), groups.get("address", ""), groups.get("status")))
    return entries


def _from_json(how: MemberList, output: bytes) -> list[Entry]:
    listing = _follow(_decode(output, "set `lines` if it has one member per line"), how.path, "path")
    match listing:
        case None:  # Go encodes an empty list like this
            return []
        case list():
            return [_from_item(how, "", item) for item in listing]
        case dict():
            return [_from_item(how, key, item) for key, item in listing.items()]
        case _:
            raise Mismatch("`path` must lead to an array of members, or to an object with one key per member")


def _from_item(how: MemberList, key: str, item: object) -> Entry:
    """`key` is the item's key if the members are an object, and otherwise empty."""
    if isinstance(item, dict | list):
        if key and isinstance(item, list) and not (how.address or how.status):
            raise Mismatch(f"{_shortened(key)!r} is an array; if it has the members, add it to `path`")
        if not (key or how.name or how.address):
            raise Mismatch(f"set `name` or `address` to the field that identifies a member{_choices(item)}")
        name = _text(_follow(item, how.name, "name")) if how.name else key
        address = _text(_follow(item, how.address, "address")) if how.address else ""
        status = _text(_follow(item, how.status, "status")) if how.status else None
        return _entry(how, name, address, status)
    if how.name or how.address or how.status:
        raise Mismatch("the entries have no fields; correct `path`, or remove `name`, `address` and `status`")
    text = _text(item)
    if not key:
        return _entry(how, text, "", None)
    if IP_ADDRESS.search(text):
        return _entry(how, key, text, None)
    is_status = isinstance(item, str | bool) or bool(how.statuses)
    return _entry(how, key, "", text if is_status else None)


def _entry(how: MemberList, name: str, address: str, status: str | None) -> Entry:
    return Entry(_shortened(name), _shortened(address), "alive" if status is None else _status(how, status))


def _status(how: MemberList, word: str) -> ListedStatus:
    if word in how.statuses:
        return how.statuses[word]
    for status, words in COMMON_STATUSES.items():
        if word.lower() in words:
            return status
    if "*" in how.statuses:
        return how.statuses["*"]
    word = _shortened(word)
    raise Mismatch(f'the status {word!r} is unknown; translate it, as in: statuses = {{ {word!r} = "alive" }}')


def _decode(output: bytes, remedy: str) -> object:
    try:
        return decode_json(output)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise Mismatch(f"the output is not JSON; {remedy}") from None


def _follow(document: object, path: JsonPath, key: str) -> object:
    """The part of a document at a path. `key` is the path's key in the recipe. Raises Mismatch."""
    steps = re.findall(r"[^.\[\]]+", path.removeprefix("$")) if isinstance(path, str) else map(str, path)
    for step in steps:
        if isinstance(document, dict) and step in document:
            document = document[step]
        elif isinstance(document, list) and step.isdecimal() and int(step) < len(document):
            document = document[int(step)]
        else:
            raise Mismatch(f"there is no field {step!r}{_choices(document)}; correct `{key}`")
    return document


def _choices(document: object) -> str:
    if isinstance(document, dict) and document:
        return f" (the fields are {excerpt(', '.join(document).encode())})"
    return ""


def _text(item: object) -> str:
    if item is None:
        return ""
    return item if isinstance(item, str) else msgspec.json.encode(item, order="sorted").decode()


def _shortened(text: str) -> str:
    """A long text ends with a hash, so that different texts stay different."""
    if len(text) <= TEXT_MAX:
        return text
    suffix = f"... {hashlib.sha256(text.encode()).hexdigest()[:12]}"
    return text[: TEXT_MAX - len(suffix)] + suffix

"""The forms that a setting can have in a file, a variable or an option: flag, number, choice, text, list or map."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Generic, TypeVar

import msgspec

from moot.common.decoding import convert

T = TypeVar("T")
S = TypeVar("S", bound=str)


class Syntax(ABC, Generic[T]):
    """Converts between the written form of a setting and its value."""

    allowed: str
    """Describes the valid input for errors and the documentation, as in "must be `allowed`"."""

    @abstractmethod
    def parse(self, written: object) -> T:
        """Raises ValueError with a message that can follow the key, such as "must be true or false"."""

    def show(self, value: T) -> object:
        """The written form of a value, ready to be encoded as JSON."""
        return value

    def _convert(self, written: object, kind: type[T]) -> T:
        """Convert to a built-in type. As in Nomad, strings can stand for numbers and booleans."""
        try:
            return convert(written, kind, strict=False)
        except (msgspec.ValidationError, UnicodeEncodeError):
            raise self._mismatch() from None

    def _mismatch(self) -> ValueError:
        return ValueError(f"must be {self.allowed}")


class Flag(Syntax[bool]):
    allowed = "true or false"

    def parse(self, written: object) -> bool:
        return self._convert(written, bool)


class Number(Syntax[int]):
    def __init__(self, least: int, most: int) -> None:
        self.allowed = f"a number from {least} to {most}"
        self._least = least
        self._most = most

    def parse(self, written: object) -> int:
        number = self._convert(written, int)
        if not self._least <= number <= self._most:
            raise self._mismatch()
        return number


class Choice(Syntax[S]):
    def __init__(self, choices: Sequence[S]) -> None:
        *others, last = sorted(choices)
        self.allowed = f"{', '.join(others)} or {last}"
        self.choices = choices

    def parse(self, written: object) -> S:
        for choice in self.choices:
            if written == choice:
                return choice
        raise self._mismatch()


class Text(Syntax[T]):
    """A string, which `parse` converts to a value. `parse` raises ValueError, and `show` is its inverse."""

    def __init__(self, allowed: str, parse: Callable[[str], T], show: Callable[[T], str] = str) -> None:
        self.allowed = allowed
        self._parse = parse
        self._show = show

    def parse(self, written: object) -> T:
        if not isinstance(written, str):
            raise self._mismatch()
        return self._parse(_checked(written))

    def show(self, value: T) -> str:
        return self._show(value)


class Secret(Text[T]):
    """A string that is never shown."""

    def show(self, value: T) -> str:
        return ""


class TextList(Syntax[list[T]]):
    """A list of strings, each of which `parse_item` converts to a value. `parse_item` raises ValueError."""

    allowed = "a list of strings"

    def __init__(self, parse_item: Callable[[str], T]) -> None:
        self._parse_item = parse_item

    def parse(self, written: object) -> list[T]:
        if not isinstance(written, list | tuple) or not all(isinstance(item, str) for item in written):
            raise self._mismatch()
        return [self._parse_item(_checked(item)) for item in written]

    def show(self, value: list[T]) -> list[str]:
        return [str(item) for item in value]


class TextMap(Syntax[dict[str, str]]):
    allowed = "a block that maps names to strings"

    def parse(self, written: object) -> dict[str, str]:
        pairs = self._convert(written, dict[str, str])
        return {_checked(name): _checked(text) for name, text in pairs.items()}


def _checked(text: str) -> str:
    """Raises ValueError for a string that could not be passed to the operating system or to a peer."""
    if "\0" in text:
        raise ValueError("strings must not contain NUL")
    try:
        text.encode()
    except UnicodeEncodeError:
        raise ValueError("strings must be UTF-8") from None
    return text

"""Keeps the secrets of a command or a request out of messages, which end up in histories and reports.

A secret is recognised by its name, as in `--token=X`, `--password X`, `?api_key=X`, `Authorization: X` or
`API_TOKEN=X`, or by its place in `scheme://user:X@host` and `--user NAME:X`.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Final

from moot.common.credentials import HIDDEN

_KEYWORD: Final = "token|secret|pass|password|passwd|pwd|key|encrypt|auth|authorization|credential|cookie"
_NAME: Final = rf"[\w.-]{{0,64}}(?:{_KEYWORD})(?:s|[_-]?id|[_-]?value)?"
SHORT: Final = 5
"""A secret of up to this many characters is hidden only where it stands alone."""
_VALUE: Final = r"""(?:"([^"]+)"|'([^']+)'|([^\s"'&;]+))"""
SECRET_NAME: Final = re.compile(_NAME, re.IGNORECASE)
WITHIN_A_WORD: Final = [
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        rf"^{_NAME}=(.+)",
        rf"""{_NAME}(?:=|["']?:\s*(?:Bearer\s+|Basic\s+)?){_VALUE}""",
        rf"(?:^|\s)-{_NAME}\s+(?!-){_VALUE}",
        r"://([^/\s]+)@",
        r"(?:^|\s)(?:-u|--?user)[= ]+['\"]?[^\s:]*:([^\s'\"]+)",
    )
]
"""Their groups are secrets. An argument can be a whole script, as after `sh -c`, or a line of an HTTP request."""


class Secrets:
    """The secrets in the words of a command, and in its additional environment variables."""

    def __init__(self, words: Sequence[str], environment: Mapping[str, str]) -> None:
        found = {
            value
            for option, value in pairwise(words)
            if option.startswith("-") and SECRET_NAME.fullmatch(option) and not value.startswith("-")
        }
        logins = [f"{option} {value}" for option, value in pairwise(words) if option in ("-u", "-user", "--user")]
        for word in (*words, *logins, *(f"{name}={value}" for name, value in environment.items())):
            for pattern in WITHIN_A_WORD:
                found.update(group for match in pattern.finditer(word) for group in match.groups() if group)
        self.values = found - {""}

    def hide(self, text: str) -> str:
        return hide_values(text, self.values)


def settings_in(text: str) -> list[str]:
    """The lines of a configuration file as words for `Secrets`, such as `token="X"`.

    A value can also follow its name after a space, as in Valkey, or on the next line, as in YAML.
    """
    joined = re.sub(r":[ \t]*(?:[|>]-?)?\n\s++(?![\w-]+:(?:\s|$))(?:- )?", ": ", text)
    lines = (re.sub(r"\s*=\s*", "=", line) for line in joined.splitlines())
    return [re.sub(r"^\s*([\w.-]+)\s+(?=[^\s{\[])", r"\1=", line) for line in lines]


def is_plain(value: str) -> bool:
    """Whether a value, such as the `3` of `max_keys = 3`, is too common to hide wherever it appears."""
    return re.fullmatch(r"\d{1,3}|true|false|yes|no", value) is not None


def hide_values(text: str, values: Iterable[str]) -> str:
    for value in sorted(values, key=len, reverse=True):
        pattern = re.escape(value)
        if len(value) <= SHORT:  # the `1` of `--auth=1` must not disappear from addresses and names
            pattern = rf"(?<![\w.-]){pattern}(?![\w-]|\.\w)"
        text = re.sub(pattern, HIDDEN, text)
    return text

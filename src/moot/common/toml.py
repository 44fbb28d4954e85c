"""Parses TOML within bounded memory."""

import re
from typing import Any, Final

from moot.common.errors import ConfigError

KEY_PARTS_MAX: Final = 32
_PART: Final = r"""(?:[\w-]++|"(?:\\.|[^"\\\n])*+"?+|'[^'\n]*+'?+)"""
_NEXT_PART: Final = rf"(?:[ \t]*+\.[ \t]*+{_PART})"
_UNTIL_LONG_KEY: Final = (
    r'(?s:"""(?:\\.?|(?!""")[^\\])*+"*+'  # multi-line strings
    r"|'{3}(?:(?!'{3}).)*+'*+"
    rf"|#[^\n]*+|{_PART}{_NEXT_PART}{{0,{KEY_PARTS_MAX - 1}}}+(?!{_NEXT_PART})|[^\w\"'#-])*+"
)


def parse_toml(text: str) -> dict[str, Any]:
    """Like `tomllib.loads`, whose memory grows with the square of a key's length. Raises its errors."""
    import tomllib  # imported on demand to speed up startup

    if (harmless := re.match(_UNTIL_LONG_KEY, text)) and harmless.end() < len(text):
        line = text.count("\n", 0, harmless.end()) + 1
        raise ConfigError(f"a key must not have more than {KEY_PARTS_MAX} parts (at line {line})")
    return tomllib.loads(text)

"""Parses TOML within bounded memory."""

import re
from typing import Any, Final

from moot.common.errors import ConfigError

KEY_PARTS_MAX: Final = 32
_LONG_KEY: Final = rf"""(?:\.[ \t]*+(?:[\w-]++|"(?:\\.|[^"\\\n])*+"|'[^'\n]*+')[ \t]*+){{{KEY_PARTS_MAX}}}"""


def parse_toml(text: str) -> dict[str, Any]:
    """Like `tomllib.loads`, whose memory grows with the square of a key's length. Raises its errors."""
    import tomllib  # imported on demand to speed up startup

    if key := re.search(_LONG_KEY, text):
        line = text.count("\n", 0, key.start()) + 1
        raise ConfigError(f"a key must not have more than {KEY_PARTS_MAX} parts (at line {line})")
    return tomllib.loads(text)

"""Fractions such as `10%`, and the type of a duration in a scenario file."""

import re
from abc import ABC
from typing import TYPE_CHECKING, Any, TypeAlias

from moot.gossip.durations import SECONDS_MAX, parse_duration
from moot.gossip.errors import ConfigError

_SHARE = re.compile(r"(\d+(?:\.\d+)?)(%?)")

if TYPE_CHECKING:
    Seconds: TypeAlias = float
else:

    class Seconds(ABC):  # noqa: B024  # an ABC lets float be registered as a subclass
        """A number of seconds. In files it can also be written as a string, such as `5ms`."""

        def __new__(cls, value: object) -> float:
            if isinstance(value, str):
                return parse_duration(value, bare_seconds=True)
            if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value <= SECONDS_MAX:
                raise ConfigError("must be a duration such as 5s, or a number of seconds")
            return float(value)

    Seconds.register(float)


def from_text(kind: type[Any], value: object) -> object:
    """A msgspec `dec_hook` that decodes `Seconds` and subclasses of `str`, such as `Operation`."""
    if issubclass(kind, str) and not isinstance(value, str):
        raise ConfigError("must be a string")
    return kind(value)


def share(text: str) -> float:
    """Parse `10%` or `0.1` into a fraction from 0 to 1. Raises ConfigError."""
    match = _SHARE.fullmatch(text)
    amount = float(match[1]) / (100.0 if match[2] else 1.0) if match else -1.0
    if not 0.0 <= amount <= 1.0:
        raise ConfigError(f"{text!r} is not a fraction; use a value from 0% to 100%, or from 0 to 1")
    return amount


def share_text(amount: float) -> str:
    """Format a fraction as a percentage. The inverse of `share`."""
    return f"{amount * 100:.4f}".rstrip("0").removesuffix(".") + "%"

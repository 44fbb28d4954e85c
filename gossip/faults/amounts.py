"""Parses and formats durations such as `50ms` and fractions such as `10%`."""

import re
from abc import ABC
from typing import TYPE_CHECKING, Any, TypeAlias

from moot.gossip.errors import ConfigError

_AMOUNT = re.compile(r"(\d+(?:\.\d+)?)([A-Za-zµ%]*)")
_DURATIONS = {"": 1.0, "h": 3600.0, "m": 60.0, "s": 1.0, "ms": 1e-3, "us": 1e-6, "µs": 1e-6}
SECONDS_MAX = 10 * 365 * 24 * 3600.0


def seconds(text: str) -> float:
    """Parse `50ms`, `1.5s`, `2m`, `1h`, or seconds without a unit. Raises ConfigError."""
    match = _AMOUNT.fullmatch(text)
    if match is None or match[2] not in _DURATIONS:
        raise ConfigError(f"{text!r} is not a duration; use a value such as 50ms, 1.5s or 2m")
    amount = float(match[1]) * _DURATIONS[match[2]]
    if amount > SECONDS_MAX:
        raise ConfigError(f"{text!r} is longer than ten years")
    return amount


if TYPE_CHECKING:
    Seconds: TypeAlias = float
else:

    class Seconds(ABC):  # noqa: B024  # an ABC lets float be registered as a subclass
        """A number of seconds. In files it can also be written as a string, such as `5ms`."""

        def __new__(cls, value: object) -> float:
            if isinstance(value, str):
                return seconds(value)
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
    match = _AMOUNT.fullmatch(text)
    amount = float(match[1]) / (100.0 if match[2] else 1.0) if match and match[2] in ("", "%") else -1.0
    if not 0.0 <= amount <= 1.0:
        raise ConfigError(f"{text!r} is not a fraction; use a value from 0% to 100%, or from 0 to 1")
    return amount


def seconds_text(amount: float) -> str:
    """Format a duration to the nearest microsecond. The inverse of `seconds`."""
    if amount >= 1.0 or not amount:
        return f"{_plain(amount)}s"
    return f"{_plain(amount * 1e3, 3)}ms" if amount >= 1e-3 else f"{_plain(amount * 1e6, 0)}us"


def share_text(amount: float) -> str:
    """Format a fraction as a percentage. The inverse of `share`."""
    return f"{_plain(amount * 100, 4)}%"


def _plain(amount: float, digits: int = 6) -> str:
    text = f"{amount:.{digits}f}"
    return text.rstrip("0").rstrip(".") if "." in text else text

"""The errors that all parts of moot share. Each part derives its own from them."""


class MootError(Exception):
    """Base class of the errors that moot raises on purpose."""


class ConfigError(MootError, ValueError):  # msgspec adds the setting's location to the message of a ValueError
    """An invalid setting. The message names the setting and the problem."""

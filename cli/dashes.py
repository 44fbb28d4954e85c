"""Lets long options start with a single dash, as in Nomad and Serf: `-prune`, `-status=alive`."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice

import click


def with_double_dashes(command: click.Command, arguments: Iterable[str]) -> Iterator[str]:
    """Yield a command's arguments as Click expects them. Values, and all words after `--`, stay as they are."""
    options = {
        name: option
        for option in command.params
        if isinstance(option, click.Option)
        for name in (*option.opts, *option.secondary_opts)
    }
    rest = iter(arguments)
    for given in rest:
        word = f"-{given}" if _lacks_dash(given, command, options) else given
        yield word
        if word == "--":
            yield from rest
        elif word in options and _needs_value(options[word]):
            yield from islice(rest, options[word].nargs)
        elif isinstance(command, click.Group) and word in command.commands:
            yield from with_double_dashes(command.commands[word], rest)


def _lacks_dash(word: str, command: click.Command, options: Mapping[str, click.Option]) -> bool:
    name = word.partition("=")[0]
    if not (name.startswith("-") and len(name) > 2 and name[1:3].isalpha()):
        return False
    # An unknown option gets its dash too, because Click's error would name only its first letter.
    has_other_meaning = name[:2] in options or command.context_settings.get("ignore_unknown_options")
    return f"-{name}" in options or not has_other_meaning


def _needs_value(option: click.Option) -> bool:
    """The value of an option such as `--server[=false]` is optional."""
    return not (option.is_flag or isinstance(option.flag_value, str))

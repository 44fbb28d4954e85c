"""The filter that keeps secrets out of the parts of a report that are meant to be published."""

import json
import os
import re
import tempfile
from collections.abc import Iterator
from typing import Final

from moot.common.credentials import HIDDEN
from moot.common.errors import ConfigError
from moot.common.files import read_text
from moot.common.text import printable
from moot.lab.language.scenario import Scenario
from moot.lab.language.spec import program_name
from moot.lab.language.walk import final_roster
from moot.lab.page.logs import CUT
from moot.lab.processes.secrets import SHORT, Secrets, hide_values, is_plain, settings_in
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.model import Recipe, word_groups
from moot.lab.programs.recipe.variables import fill, names_in, possible_secrets
from moot.lab.runs.recipes import recipes_of

_LIKE_A_KEY: Final = re.compile(
    r"""
    [A-Za-z0-9+/]{43,} ={1,2}                                     # 32 bytes in base64
    | [A-Za-z0-9+/]{22,} (?: == | =(?![\w/]) )                    # 16 bytes or more; a long option has a value
    | (?<!\w) (?=(?:[a-z0-9+/]*[A-Z]){3}) [A-Za-z0-9+/]{32} (?!\w)  # 24 bytes; a path has fewer capitals
    | \b (?:[A-Za-z0-9]{32}){1,2} \b                              # 16 or 32 bytes in hex
    | \b \w{8} (?:-\w{4}){3} - \w{12} \b                          # a UUID, which Nomad and Consul use as a token
    """,
    re.VERBOSE,
)
_PATH: Final = re.compile(
    r"""
    (?: (?<![\w/.:*~-]) | (?<=\w:)(?!//) | (?<=://) | (?<=\s-\w) )  # not within a URL or a relative path
    (?<!GET\ ) (?<!PUT\ ) (?<!POST\ ) (?<!PATCH\ ) (?<!HEAD\ ) (?<!DELETE\ ) (?!/v\d+/)  # nor a request's path
    ~? (?: /+ [^\s/"'`:;,=()<>\[\]]+ )+ (?=/[^\s/"'`:;,=()<>\[\]]) /
    """,
    re.VERBOSE,
)
"""The folders of an absolute path."""
_GAP: Final = "\0"
"""Stands for a variable, whose value differs between members and is no secret."""


class Redaction:
    """Hides the secrets of a scenario's recipes, values with names such as `token`, and words that look like keys.

    Raises ConfigError if a recipe cannot be read. Without a scenario, it knows the secrets of no recipe.
    """

    def __init__(self, scenario: Scenario | None = None) -> None:
        self._values: set[str] = set()
        self._folders = {os.path.expanduser("~"), os.getcwd(), tempfile.gettempdir()}
        if scenario is None:
            return
        groups = [agent.group for agent in (*scenario.cluster.agents(), *final_roster(scenario).agents.values())]
        paths = {path for group in groups for path in (group.program, group.binary, group.config) if path}
        self._folders.update(map(os.path.dirname, filter(os.path.isabs, paths)))
        programs = recipes_of(scenario)
        for recipe in map(load_recipe, programs):
            for each in filter(None, (recipe, recipe.clients)):
                self._values.update(_secrets_of(each))
        for config in {group.config for group in groups if group.config}:
            self._values.update(_long_strings_in(config))
        self._values -= {scenario.name, *scenario.cluster.names, *map(program_name, programs)}
        self._values = {form for value in self._values if not is_plain(value) for form in _forms_of(value)}

    def publishable(self, line: str) -> str:
        """Like `hide`, but also cut each absolute path to its last part."""
        line = self.hide(line)
        # The pattern would miss a folder whose name has spaces, and keep the user's name at the end of a path.
        for folder in sorted(self._folders - {"/"}, key=len, reverse=True):
            line = re.sub(rf"(?<![\w.-]){re.escape(folder)}(?![\w.-])", "/folder/.", line)
        return _PATH.sub("", line)

    def hide(self, line: str) -> str:
        named = Secrets([line, line.replace('\\"', '"')], {}).values  # a log can quote JSON within a string
        line = hide_values(line, self._values | named)
        if CUT in line:  # perhaps within a secret
            for value in self._values:
                for length in range(len(value), SHORT, -1):
                    line = line.replace(value[:length] + CUT, HIDDEN + CUT)
        return _LIKE_A_KEY.sub(HIDDEN, line)


def _long_strings_in(config: str) -> list[str]:
    """A program can quote the user's configuration in its log. Short strings, such as `INFO`, are too common."""
    try:
        return re.findall(r"""[=:\[,]\s*"([^"\n]{12,})"(?!\s*:)""", read_text(config))
    except ConfigError:  # a history can be judged on a machine that lacks the file
        return []


def _forms_of(value: str) -> set[str]:
    """A value as it is, within a shell's quotes and in JSON, each also with its control characters escaped."""
    forms = {value, value.replace("'", "'\"'\"'"), json.dumps(value, ensure_ascii=False)[1:-1]}
    forms.add(value.replace("\t", " "))  # as in a quoted log
    return forms | set(map(printable, forms))


def _secrets_of(recipe: Recipe) -> Iterator[str]:
    """Any constant in the environment may be a secret, whatever its name. Elsewhere, the name must show that."""
    actions = recipe.actions().values()
    commands = [recipe.command, recipe.first.arguments, recipe.added.arguments, *(each.run for each in actions)]
    words = [word for command in commands for group in word_groups(command) for word in group]
    words += [each.http for each in actions]
    words += [f"{name}: {value}" for each in actions for name, value in each.headers.items()]
    words += [f"{name}: {value}" for name, value in recipe.headers.items()]
    for text in (recipe.files | recipe.initial_files).values():
        words += settings_in(text)
    environment = {name: _with_gaps(text) for name, text in recipe.environment.items()}
    named = Secrets(list(map(_with_gaps, words)), environment).values
    yield from (value for value in named if _GAP not in value)
    for value in named:
        parts = map(str.strip, value.replace(_GAP, "\n").splitlines())
        yield from (part for part in parts if len(part) > SHORT)
    yield from possible_secrets(recipe)


def _with_gaps(text: str) -> str:
    return fill(text, dict.fromkeys(names_in(text), _GAP))

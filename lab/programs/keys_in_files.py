"""Finds the gossip keys in the files that a scenario refers to. All functions block."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from moot.common.errors import ConfigError
from moot.common.files import read_text
from moot.gossip.net.disk.files import only_regular
from moot.lab.language.keys import is_alias, key_alias, key_words, map_keys
from moot.lab.language.operations import Add, Restart
from moot.lab.language.scenario import Scenario
from moot.lab.language.spec import is_recipe_file
from moot.lab.language.walk import final_roster, walk
from moot.lab.programs.serf.group_file import configured_keys

_BASE64: Final = re.compile(r"[A-Za-z0-9+/]{22,43}={0,2}")


def with_configured_keys(scenario: Scenario) -> Scenario:
    """Replace each name such as `key-531350a7` by the key with that id, if a configuration or a recipe has it.

    A saved scenario has such names. A key that is derived from one would not be the key that the members get.
    """
    if not any(map(is_alias, key_words(scenario))):
        return scenario
    found = {key_alias(word): word for word in _words_in_files(scenario)}
    return map_keys(scenario, lambda word: found.get(word, word))


def _words_in_files(scenario: Scenario) -> Iterator[str]:
    """Everything that may be a key. Unreadable files are skipped, because the run reports them."""
    groups = [agent.group for agent in final_roster(scenario).agents.values()]
    configs = {group.config for group in groups}
    configs |= {visit.part.config for visit in walk(scenario) if isinstance(visit.part, Add | Restart)}
    recipes = {group.program for group in groups if is_recipe_file(group.program)}
    for path in map(Path, filter(None, configs | recipes)):
        for file in path.glob("*") if os.path.isdir(path) else [path]:
            with suppress(ConfigError):
                yield from _BASE64.findall(read_text(file, opener=only_regular))
        if any(group.program == "serf" for group in groups):
            with suppress(ConfigError):
                yield from configured_keys(path)  # they may be in a keyring file that it names

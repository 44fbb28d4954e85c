"""Refuses an edited or new configuration file that asks for a change which a cluster's moot agents would not get."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from moot.agent.config.protections import GOSSIP_KEY_KEYS
from moot.common.errors import ConfigError
from moot.lab.language.spec import ClusterSpec, Group
from moot.lab.programs.moot.group_file import MootFile

_POOL_SETTINGS: Final = ("moot.label", "moot.pool", "moot.profile")


class _Start(NamedTuple):
    group: Group
    location: Mapping[str, str]
    """What the group's file said at that time. An option may have overridden it."""


class FileChanges:
    """Remembers the files with which members have started. All methods block.

    The cluster has warned about the settings that it overrides in those. But a user who changes a value later
    expects an effect, and a rehearsal would pass without it.
    """

    def __init__(self, spec: ClusterSpec) -> None:
        self._spec = spec
        self._overridden: set[tuple[str, object]] = set()
        """The pool's settings in those files that have had no effect, with their values."""
        self._starts: dict[str, _Start] = {}
        for group in spec.groups:
            if group.program == "moot":
                self._read(group)

    def note_start(self, name: str, group: Group) -> None:
        self._starts[name] = self._read(group)

    def check_pool(self, path: str) -> None:
        """Raises ConfigError if a file is unreadable, or asks for a first key, or another label, pool or profile."""
        if changed := self._without_effect(MootFile(path)) - self._overridden:
            raise _refusal(path, min(key for key, _ in changed), "start a new cluster")

    def check_restart(self, name: str, new_path: str | None) -> None:
        """Like `check_pool` for a member's file or its replacement, which must not change its location either."""
        start = self._starts.get(name)
        path = new_path or (start.group.config if start else None)
        if path is None:
            return
        self.check_pool(path)
        for key, value in MootFile(path).location.items():
            if start and value not in (start.group.location[key], start.location.get(key)):
                raise _refusal(path, key, "add a new member")

    def _read(self, group: Group) -> _Start:
        if group.config is not None:
            with suppress(ConfigError):  # `check_group` or the process reports a broken file
                file = MootFile(group.config)
                self._overridden |= self._without_effect(file)
                return _Start(group, file.location)
        return _Start(group, {})

    def _without_effect(self, file: MootFile) -> set[tuple[str, object]]:
        spec = self._spec
        # Once the pool has keys, they take precedence, as a stored keyring does in an agent.
        settings = _POOL_SETTINGS if spec.keys else (*_POOL_SETTINGS, *GOSSIP_KEY_KEYS)
        ignored = file.ignored_keys(spec, spec.groups[0])
        return {(key, file.values[key]) for key in settings if key in ignored}


def _refusal(path: str, key: str, remedy: str) -> ConfigError:
    return ConfigError(f"{path}: {key} cannot change in a running cluster; undo that change, or {remedy} with it")

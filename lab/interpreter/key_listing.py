"""The result of `key list`."""

from collections.abc import Iterable, Mapping, Sequence

from moot.lab.language.keys import alias_of, key_names


def key_listing(keyrings: Mapping[str, Sequence[bytes]], words: Iterable[str]) -> str:
    """A line for each key, such as `old: primary on moot-1; installed on moot-2; missing on moot-3`.

    `keyrings` has each member's keys, the primary one first. A key that none of `words` names is shown by its id.
    """
    names = key_names(words)
    lines = []
    for key in dict.fromkeys(key for keys in keyrings.values() for key in keys):
        members: dict[str, list[str]] = {"primary": [], "installed": [], "missing": []}
        for member, keys in keyrings.items():
            members["missing" if key not in keys else "primary" if key == keys[0] else "installed"].append(member)
        parts = [f"{state} on {', '.join(each)}" for state, each in members.items() if each]
        lines.append(f"{names.get(alias_of(key), alias_of(key))}: {'; '.join(parts)}")
    return "\n".join(lines) or "no member has a keyring file"

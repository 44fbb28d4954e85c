"""Decides which of the agent's environment variables an event handler inherits."""

import re
from collections.abc import Collection, Mapping
from typing import Final

from moot.common.credentials import ADDRESS_VARIABLE, may_hold_credentials

SECRET_NAME: Final = re.compile(r"(MOOT|NOMAD|CONSUL|VAULT|SERF)_(\w+_)?(TOKEN|AUTH|ENCRYPT|LICENSE|PASSWORD)")
"""Variables such as NOMAD_TOKEN and SERF_RPC_AUTH. Those that only name a file, such as MOOT_TOKEN_FILE, are safe."""
CLOUD_LOOKUP: Final = re.compile(r"(^|[\s\"',])provider=\S+\s+\w+=")
DISTINCT_LENGTH: Final = 8
"""Shorter secrets can occur by chance inside other values, such as PATH."""


def without_secrets(variables: Mapping[str, str], secrets: Collection[str]) -> dict[str, str]:
    """Omit variables that are secret by name, or whose value has credentials or one of the non-empty `secrets`."""
    return {name: value for name, value in variables.items() if not _is_secret(name, value, secrets)}


def _is_secret(name: str, value: str, secrets: Collection[str]) -> bool:
    if SECRET_NAME.fullmatch(name) or CLOUD_LOOKUP.search(value):
        return True
    if ADDRESS_VARIABLE.fullmatch(name) and may_hold_credentials(value):
        return True
    return value.strip() in secrets or any(secret in value for secret in secrets if len(secret) >= DISTINCT_LENGTH)

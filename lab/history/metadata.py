"""A member's tags and versions, as a history records them."""

import json
from collections.abc import Mapping, Sequence
from hashlib import blake2b

from msgspec import Struct

from moot.common.text import without_surrogates


class Metadata(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The tags and versions in one entry of a member list. A history file has `["3fa2c19b", [1, 5, 2, 2, 5, 5]]`.

    Tags may hold secrets, so only their digest is kept. `versions` are the minimum, maximum and current protocol
    version, and then the same for the delegate. They are empty if the program does not reveal them.
    """

    tags_digest: str
    versions: tuple[int, ...] = ()

    @classmethod
    def of(cls, tags: Mapping[str, str], versions: Sequence[int] = ()) -> Metadata:
        """The result is the same whether or not the tags have passed through JSON."""
        served = {without_surrogates(name): without_surrogates(value) for name, value in sorted(tags.items())}
        return cls(blake2b(json.dumps(served, sort_keys=True).encode(), digest_size=4).hexdigest(), tuple(versions))

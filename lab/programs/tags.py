"""Judges the operation `tag` on a real agent by its effect."""

import time
from collections.abc import Callable, Mapping
from typing import Final

from moot.lab.language.errors import ClusterError, tags_not_listed
from moot.lab.language.operations import Tag

PATIENCE: Final = 5.0
"""For how many seconds a member's own list may lack the tags that it has accepted."""
RETRY_INTERVAL: Final = 0.1


def confirm_tags(request: Tag, own_tags: Callable[[], Mapping[str, str] | None], problem: str) -> None:
    """Block until the request's one member lists itself with the new tags. Raises ClusterError.

    `own_tags` reads that entry, or returns None if the list lacks it. `problem` is the error with which the member
    has responded, if any. It counts only if the tags have not changed, because a slow broadcast causes one too.
    """
    deadline = time.monotonic() + PATIENCE
    while (tags := own_tags()) is None or request.applied_to(tags) != tags:
        if problem:
            raise ClusterError(problem)
        if time.monotonic() >= deadline:
            raise tags_not_listed(request.members[0])
        time.sleep(RETRY_INTERVAL)

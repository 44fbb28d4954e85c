"""Published reports of a program's problems. They add a link to a failure, and never excuse it."""

from typing import Annotated

from msgspec import Meta, Struct


class PublishedProblem(Struct, frozen=True, kw_only=True):
    """`link` describes why a program fails `check` in `scenario`.

    `symptom` is a name such as `running-as-leaving`. It tells the problem from other failures of that check.
    """

    scenario: str
    check: str
    symptom: str = ""
    link: Annotated[str, Meta(pattern=r"^https?://")]

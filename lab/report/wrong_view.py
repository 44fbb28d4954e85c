"""Describes a wrong entry in a member list, with a sentence and a table."""

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, Self

from moot.lab.checks.verdicts import Evidence
from moot.lab.history.records import Seen, Waited
from moot.lab.history.symptoms import STALE_CLAIMS, Claim, Symptom, Truth
from moot.lab.language.views import GONE, Status
from moot.lab.world.stale_entries import own_entry
from moot.lab.world.world import World

ADDRESS_CLAIMS: Final = (Claim.OLD_ADDRESS, Claim.WRONG_ADDRESS)
LIST_CLAIMS: Final = (*map(Claim.of, Status), Claim.SUSPECT, *ADDRESS_CLAIMS, *STALE_CLAIMS)
_SUSPECTED: Final = ", suspected"
_SUBJECTS: Final[Mapping[Truth, tuple[str, frozenset[Status]]]] = {
    Truth.RUNNING: ("a running {}", frozenset({Status.ALIVE})),
    Truth.PAUSED: ("a paused {}", GONE),
    Truth.UNREACHABLE: ("an unreachable {}", GONE),
    Truth.DEAD: ("a dead {}", GONE),
    Truth.LEFT: ("a {} that has left", frozenset({Status.LEFT, Status.NONE})),
    Truth.PRUNED: ("a pruned {}", frozenset({Status.NONE})),
    Truth.NONEXISTENT: ("a {} that never existed", frozenset({Status.NONE})),
}
"""The words for a member in each state, and the statuses that are right for it."""


def role_of(world: World, name: str) -> str:
    """`server`, `client`, or `member` if the program has no roles."""
    return (name in world.latest and world.latest[name].start.role) or "member"


@dataclass(frozen=True)
class WrongView:
    world: World
    symptom: Symptom
    at: float

    @classmethod
    def of(cls, world: World, evidence: Evidence | None) -> Self | None:
        """None unless the evidence is about an entry in a member list. An entry that misses a goal can be right."""
        if evidence is None or (symptom := evidence.symptom) is None or isinstance(evidence.record, Waited):
            return None
        is_entry = symptom.claim in LIST_CLAIMS and symptom.truth in _SUBJECTS and symptom.observer in world.by_agent
        return cls(world, symptom, evidence.at) if is_entry else None

    @property
    def title(self) -> str:
        """A sentence such as `a server lists a running client as leaving`."""
        observer, subject = role_of(self.world, self.symptom.observer), role_of(self.world, self.symptom.subject)
        described = ("a crashed {}" if self._is_false_leave else _SUBJECTS[self.symptom.truth][0]).format(subject)
        if self.symptom.observer == self.symptom.subject:
            return self.symptom.claim.sentence(described, "itself")
        return self.symptom.claim.sentence(f"a {observer}", described)

    @property
    def sentence(self) -> str:
        """A sentence such as `a lists c as leaving, although c is running`."""
        claim, subject = self.symptom.claim, self.symptom.subject
        listing = claim.sentence(self.symptom.observer, subject)
        if claim in STALE_CLAIMS:
            return f"{listing}: they differ from those in {subject}'s own list"
        if self._is_false_leave:
            return f"{listing}, although {subject} has crashed"
        return f"{listing}, although {subject} {self.symptom.truth.predicate}"

    @property
    def _is_false_leave(self) -> bool:
        return self.symptom.truth is Truth.DEAD and self.symptom.claim is Claim.LEFT

    @property
    def _right_statuses(self) -> frozenset[Status]:
        return frozenset({Status.FAILED}) if self._is_false_leave else _SUBJECTS[self.symptom.truth][1]

    @property
    def outcome(self) -> str:
        """A sentence that says how long the entry lasted."""
        observer, subject = self.symptom.observer, self.symptom.subject
        ignored = "" if self.symptom.claim is Claim.SUSPECT else _SUSPECTED
        wrong = self._entry(observer, subject, self.at).removesuffix(ignored)
        for seen in self.world.claims.changes(observer, subject):
            entry = self._entry(observer, subject, seen.at)
            if seen.at > self.at and entry.removesuffix(ignored) != wrong:
                return f"At {seen.at:.1f} s, this entry changed to: {entry}."
        return f"The entry was unchanged when the run ended at {self.world.end:.1f} s."

    def table(self) -> list[list[str]]:
        """A heading and one row: the wrong entry beside a right one, or else beside the expected one."""
        observer, subject = self.symptom.observer, self.symptom.subject
        witness = subject if self.symptom.claim in STALE_CLAIMS else self._witness()
        name = f"{subject} ({role_of(self.world, subject)})".removesuffix(" (member)")
        right = self._entry(witness, subject, self.at) if witness else self._expected()
        return [
            ["Member", f"Wrong: as {observer} lists it", f"Right: as {witness} lists it" if witness else "Expected"],
            [name, self._entry(observer, subject, self.at), right],
        ]

    def _witness(self) -> str | None:
        """A member whose entry for the subject is right. The subject itself is the last choice."""
        observer, subject = self.symptom.observer, self.symptom.subject
        wrong = self._entry(observer, subject, self.at)
        for name in sorted(self.world.by_agent, key=lambda name: name == subject):
            process = self.world.process_at(name, self.at)
            if process is None or process.is_paused(self.at) or not self.world.claims.current(name):
                continue
            seen = self.world.view(name, subject, self.at)
            is_misplaced = self.symptom.claim in ADDRESS_CLAIMS and self.world.misplacement(seen, self.at)
            is_right = seen.status in self._right_statuses and not (is_misplaced or seen.suspected)
            if is_right and self._entry(name, subject, self.at) != wrong:
                return name
        return None

    def _expected(self) -> str:
        if self.symptom.claim in ADDRESS_CLAIMS:
            return "alive at its current address"
        return " or ".join(_word(status) for status in Status if status in self._right_statuses)

    def _entry(self, observer: str, member: str, at: float) -> str:
        seen = self.world.view(observer, member, at)
        address = f" at {seen.address}" if self.symptom.claim in ADDRESS_CLAIMS and seen.address else ""
        suspicion = _SUSPECTED if seen.suspected else ""
        return f"{_word(seen.status)}{address}{self._metadata(seen, at)}{suspicion}"

    def _metadata(self, seen: Seen, at: float) -> str:
        """The tags or versions in an entry, if the symptom is about them. A history has only a digest of the tags."""
        if self.symptom.claim not in STALE_CLAIMS or seen.metadata is None or seen.status is not Status.ALIVE:
            return ""
        if self.symptom.claim is Claim.STALE_VERSIONS:
            return f", with the versions {list(seen.metadata.versions)}"
        digest, world = seen.metadata.tags_digest, self.world

        def has_same_tags(own: Seen | None) -> bool:
            return own is not None and own.metadata is not None and own.metadata.tags_digest == digest

        if has_same_tags(own_entry(world, seen.subject, at)):
            return ", with the current tags"
        past = [
            own for each in world.by_member[seen.subject] for own in world.metadata.own_entries(each) if own.at <= at
        ]
        ends = [after.at for before, after in pairwise(past) if has_same_tags(before)]
        return f", with the tags from before {ends[-1]:.1f} s" if ends else ", with other tags"


def _word(status: Status) -> str:
    return "not listed" if status is Status.NONE else status

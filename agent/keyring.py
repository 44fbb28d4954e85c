"""The encryption keys of the whole pool: which members have them, and whether a change would cut a member off.

The checks cover every member that has not left, including failed ones:

- **use** requires the key on every member, because all messages are encrypted with it from then on.
- **remove** requires that no member has it as its primary key, and that every member has all the primary keys.
- Members that do not answer count as lacking the key.

All operations are idempotent. They are retried until every live member has answered, because members answer once, by
UDP.
"""

import hashlib
import re
from base64 import b64decode, b64encode
from collections.abc import Sequence
from typing import Final, Literal

import msgspec
import trio

from moot.gossip.errors import ConfigError
from moot.gossip.net.event_feed import PeerUnreadable, StreamRefused
from moot.gossip.net.node import Node
from moot.gossip.serf.events import KeyReport
from moot.gossip.serf.members import MemberStatus, SerfMember
from moot.gossip.serf.messages import KeyResponse
from moot.gossip.serf.sent_queries import key_report
from moot.http.agent import KeyOperation
from moot.http.messages import HttpError

ATTEMPTS: Final = 3
"""Maximum number of attempts at an operation while a live member has not answered."""
RECENT: Final = 300.0
"""Seconds that a failed member counts as running after it sends a message. Reports arrive once a minute."""
UNENCRYPTED: Final = (
    "this agent accepts messages without encryption, so it neither shows nor changes keys; to encrypt a running"
    " pool, see docs/security.md"
)


def decode_key(text: str) -> bytes:
    """Decode a base64 gossip key. Raises ValueError, whose message never contains the key."""
    try:
        key = b64decode(text, validate=True)
    except ValueError:
        raise ValueError("Invalid encryption key: it is not base64; `moot keygen` prints a valid one") from None
    if len(key) not in (16, 24, 32):
        raise ValueError(
            f"Invalid encryption key: it has {len(key)} bytes and not 16, 24 or 32; `moot keygen` prints a valid one"
        )
    return key


def key_id(key: bytes) -> str:
    """A fingerprint that identifies a key without revealing it."""
    return hashlib.sha256(key).hexdigest()[:8]


class KeyHolder(msgspec.Struct, kw_only=True):
    """A member that has not left, and the ids of its keys."""

    name: str
    status: str
    state: Literal["answered", "refused", "silent", "unreachable"]
    keys: list[str] = []
    """The primary key first."""
    primary: str = ""
    text: str = ""
    """The member's reason for refusing, or a note that its key list was truncated."""
    locked_out: bool = False
    """Whether this failed member is running again, but its messages cannot be decrypted."""

    def lacks(self, key: str) -> bool:
        """Whether the member is known to lack a key."""
        return self.state == "answered" and key not in self.keys and not self.text.startswith("truncated")


class Key(msgspec.Struct, omit_defaults=True):
    """A key's id, and the names of the members that have it, lack it, use it, or did not answer."""

    id: str
    holders: list[str]
    lacking: list[str]
    unknown: list[str]
    primary_of: list[str]
    key: str = ""
    """Base64."""


class KeyListing(msgspec.Struct):
    """All keys, the most widely used first. `asked` is the number of members that were alive."""

    asked: int
    keys: list[Key]
    members: list[KeyHolder]


class KeyChange(msgspec.Struct, kw_only=True):
    """The result of a key operation for each member. `failed` contains the reasons for failures."""

    operation: KeyOperation
    id: str
    asked: int
    done: list[str]
    failed: dict[str, str]
    silent: list[str]
    unreachable: list[str]


class KeyBlocker(msgspec.Struct):
    """A member that would be cut off."""

    name: str
    status: str
    reason: str


class UnsafeKeyChange(HttpError):
    """A key operation would cut members off, and was not sent. `hints` say what to do."""

    def __init__(self, text: str, blockers: list[KeyBlocker], hints: list[str]) -> None:
        super().__init__(409, text, {"error": text, "blockers": blockers, "hints": hints})
        self.blockers = blockers
        self.hints = hints


class PoolKeys:
    """Key operations on all members, one at a time.

    `listing` and `change` raise ConfigError in a pool without encryption, and CommandError when the agent stops.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._lock = trio.Lock()
        self._unreadable_at: dict[str, float] = {}
        """Time of the last message that could not be decrypted, by the name of the failed member that sent it."""

    async def listing(self, *, show: bool = False) -> KeyListing:
        """List all keys by id. With `show`, include the keys themselves."""
        async with self._lock:
            found = await self._list()
        for key in () if show else found.keys:
            key.key = ""
        return found

    async def change(self, operation: KeyOperation, given: str, *, force: bool) -> KeyChange:
        """Apply an operation to a key (base64 or id). Raises ConfigError, or UnsafeKeyChange unless `force`."""
        key = b"" if re.fullmatch("[0-9a-f]{8}", given) else _decode(given)
        async with self._lock:
            if not key or not (force or operation == "install"):
                listing = await self._list()
                key = key or _find(listing, given)
                if not force:
                    check_change(listing, operation, key_id(key))
            report = await self.ask(operation, key)
        answers = report.answers
        failed = [member.name for member in self._node.members() if member.status is MemberStatus.FAILED]
        return KeyChange(
            operation=operation,
            id=key_id(key),
            asked=report.asked,
            done=sorted(name for name, answer in answers.items() if answer.result),
            failed={name: answer.text for name, answer in sorted(answers.items()) if not answer.result},
            silent=sorted(report.silent),
            unreachable=sorted(name for name in failed if name not in answers),
        )

    def returned(self, event: object) -> list[SerfMember]:
        """The failed members that this event shows to be running again with an old key.

        They were away while the key changed. All their messages are refused, so this is the only sign of life.
        """
        if not isinstance(event, PeerUnreadable | StreamRefused):
            return []
        peer = event.peer
        found = [
            member
            for member in self._node.members()
            if member.status is MemberStatus.FAILED
            and member.address.host == peer.host
            # a connection's source port does not identify the member
            and (isinstance(event, StreamRefused) or member.address.port == peer.port)
        ]
        now = trio.current_time()
        self._unreadable_at = {name: at for name, at in self._unreadable_at.items() if now - at < RECENT}
        self._unreadable_at |= {member.name: now for member in found}
        return found

    async def _list(self) -> KeyListing:
        """Ask all members, and compare their answers with the member list."""
        report = await self.ask("list")
        known = {member.name: member.status for member in self._node.members()}
        required = {name for name, status in known.items() if status not in (MemberStatus.LEFT, MemberStatus.NONE)}
        texts: dict[str, str] = {}
        holders = []
        for name in sorted(required.union(report.answers)):
            # members that answer but are not required have just joined
            status = known[name] if name in required else MemberStatus.ALIVE
            if name in report.answers:
                holders.append(_holder(name, status.value, report.answers[name], texts))
            elif status is MemberStatus.FAILED:
                is_back = trio.current_time() - self._unreadable_at.get(name, -RECENT) < RECENT
                holders.append(KeyHolder(name=name, status="failed", state="unreachable", locked_out=is_back))
            else:
                holders.append(KeyHolder(name=name, status=status.value, state="silent"))
        order = sorted(texts, key=lambda key: (-sum(member.primary == key for member in holders), key))
        return KeyListing(report.asked, [_key(key, texts[key], holders) for key in order], holders)

    async def ask(self, operation: str, key: bytes = b"") -> KeyReport:
        """Send an operation, retrying while any live member is silent. The report combines all attempts."""
        if not self._node.encrypted:
            raise ConfigError(UNENCRYPTED)
        answers: dict[str, KeyResponse] = {}
        for _ in range(ATTEMPTS):
            report = await self._node.change_keys(operation, key)
            answers |= report.answers
            alive = {member.name for member in self._node.members() if member.status is MemberStatus.ALIVE}
            silent = tuple(name for name in report.silent if name not in answers)
            if alive.isdisjoint(silent):
                break
        return key_report(operation, report.asked, answers, silent)


def _decode(given: str) -> bytes:
    try:
        return decode_key(given)
    except ValueError as error:
        raise ConfigError(f"{error}; for an installed key you can give its id, which is 8 hex digits") from None


def _find(listing: KeyListing, given: str) -> bytes:
    for key in listing.keys:
        if key.id == given:
            return b64decode(key.key)
    raise ConfigError(f"no member has a key with the id {given}; `moot keys list` shows all keys")


def _key(key: str, text: str, holders: Sequence[KeyHolder]) -> Key:
    having = [member.name for member in holders if key in member.keys]
    lacking = [member.name for member in holders if member.lacks(key)]
    unknown = [member.name for member in holders if member.name not in having and member.name not in lacking]
    return Key(key, having, lacking, unknown, [member.name for member in holders if member.primary == key], text)


def _holder(name: str, status: str, answer: KeyResponse, texts: dict[str, str]) -> KeyHolder:
    """Build a KeyHolder from a member's answer, and add its keys to `texts` by id."""
    if not answer.result:
        return KeyHolder(name=name, status=status, state="refused", text=answer.text or "it refused without a reason")
    ids = []
    for text in answer.keys:
        try:
            key = decode_key(text)
        except ValueError:
            continue
        ids.append(key_id(key))
        texts.setdefault(ids[-1], b64encode(key).decode())
    # Serf before 0.9.4 does not name the primary key, but lists it first
    primary = answer.primary or next(iter(answer.keys), "")
    named = next((known for known, text in texts.items() if text == primary), "")
    return KeyHolder(name=name, status=status, state="answered", keys=ids, primary=named, text=answer.text)


def check_change(listing: KeyListing, operation: KeyOperation, key: str) -> None:
    """Raises UnsafeKeyChange if the operation would cut a member off; see the module docstring."""
    if operation == "install":
        return
    if operation == "remove":
        users = [member for member in listing.members if member.primary == key]
        if users:
            raise UnsafeKeyChange(
                f"key {key} not removed: it is the primary key of {', '.join(member.name for member in users)}",
                [KeyBlocker(member.name, member.status, "encrypts with it") for member in users],
                ["make another key the primary one first: moot keys use ID (`moot keys list` shows the ids)"],
            )
        needed = sorted({member.primary for member in listing.members if member.primary})
    else:
        needed = [key]
    blockers = [blocker for member in listing.members if (blocker := _blocker(member, needed))]
    if blockers:
        names = "; ".join(f"{blocker.name} {blocker.reason}" for blocker in blockers)
        done = {"use": "not used", "remove": "not removed"}[operation]
        text = f"key {key} {done}, as it could cut off {len(blockers)} of {len(listing.members)} members: {names}"
        raise UnsafeKeyChange(text, blockers, _hints(blockers, needed))


def _blocker(holder: KeyHolder, needed: Sequence[str]) -> KeyBlocker | None:
    """Why a member may lack one of the keys; None if it has them all."""
    missing = [key for key in needed if key not in holder.keys]
    if not missing:
        return None
    lacking = [key for key in missing if holder.lacks(key)]
    reasons = {
        "answered": f"lacks {', '.join(lacking)}" if lacking else "did not list all its keys",
        "refused": f"says: {holder.text}",
        "silent": "did not answer",
        "unreachable": "is back with an unknown key" if holder.locked_out else "failed, its keys are unknown",
    }
    return KeyBlocker(holder.name, holder.status, reasons[holder.state])


def _hints(blockers: Sequence[KeyBlocker], needed: Sequence[str]) -> list[str]:
    """Advice for the operator, the most useful first."""
    hints = []
    if any(blocker.reason.startswith("lacks") for blocker in blockers):
        hints += [f"install it there first: moot keys install {key}" for key in needed]
    if any(blocker.reason.startswith("did not answer") for blocker in blockers):
        hints.append("ask again in a moment; `moot members` shows whether they are still there")
    failed = [blocker.name for blocker in blockers if blocker.status == "failed"]
    hints += [f"bring {name} back first, or mark it as left: moot force-leave {name}" for name in failed]
    hints.append("or continue without them with --force; members that lack the key will be cut off")
    return hints

"""Operations on a cluster, such as `loss 10% 1>2 udp`, `partition 1,2 3-5` and `kill 3`.

The command line, scenarios, histories and the API share the grammar in `FORMS`. There, MEMBERS is a selector, and
WAY names links: `a>b` for one direction, `a<>b` for both, or `a` for all links to and from that member. A trailing
`udp` or `tcp` limits a fault to that transport.
"""

import re
from base64 import b64decode
from collections.abc import Callable, Mapping, Sequence
from hashlib import blake2b, sha256
from typing import Any, Final, TypeVar

from msgspec.structs import replace

from moot.gossip.credentials import UNSUPPORTED, may_hold_credentials
from moot.gossip.durations import format_duration, parse_duration
from moot.gossip.errors import ConfigError
from moot.gossip.faults.model import TRUE_CLOCK, Clock, Faults, LinkFault
from moot.gossip.record import Transport
from moot.gossip.text import natural
from moot.lab.model.amounts import share, share_text
from moot.lab.model.selectors import check, select

T = TypeVar("T")

FORMS: Final = {
    "loss": "PERCENT [WAY] [udp|tcp]",
    "delay": "DELAY [WAY] [udp|tcp]",
    "duplicate": "PERCENT [WAY] [udp|tcp]",
    "reorder": "PERCENT TIME [WAY] [udp|tcp]",
    "cut": "[WAY] [udp|tcp]",
    "partition": "GROUPS",
    "slow": "MEMBERS LATE",
    "clock": "MEMBERS CLOCK",
    "disk-full": "MEMBERS [off]",
    "flood": "MEMBERS [off]",
    "heal": "[KIND [WAY] [udp|tcp]]",
    "clear": "",
    "kill": "MEMBERS",
    "stop": "MEMBERS",
    "cont": "MEMBERS",
    "leave": "MEMBERS",
    "start": "MEMBERS [via VIA] [fresh]",
    "restart": "MEMBERS [via VIA] [fresh]",
    "move": "MEMBERS [via VIA] [fresh]",
    "clone": "MEMBERS [via VIA] [fresh]",
    "join": "MEMBERS TARGETS",
    "force-leave": "MEMBER [by BY]",
    "prune": "MEMBER [by BY]",
    "event": "NAME [PAYLOAD] [by BY]",
    "query": "NAME [by BY]",
    "key": "KEY [by BY]",
}
"""The syntax of each verb's arguments. Arguments in brackets are optional."""
PROCESS_VERBS: Final = ("kill", "stop", "cont", "leave", "start", "restart", "move", "clone")
LINK_VERBS: Final = ("loss", "duplicate", "delay", "reorder", "cut")
INVERSES: Final = {
    **{verb: f"heal {verb} {{WAY}} {{udp|tcp}}" for verb in LINK_VERBS},
    "partition": "heal partition",
    "slow": "slow {MEMBERS} off",
    "clock": "clock {MEMBERS} right",
    "disk-full": "disk-full {MEMBERS} off",
    "flood": "flood {MEMBERS} off",
    "stop": "cont {MEMBERS}",
    "kill": "start {MEMBERS}",
    "leave": "start {MEMBERS}",
}
"""The operation that undoes each persistent fault."""
SELECTORS: Final = ("MEMBERS", "MEMBER", "TARGETS", "VIA", "BY", "GROUPS", "WAY")
ARROW: Final = re.compile("(<>|>|↔|→)")
WORD: Final = r"\S+"
_PART: Final = re.compile(r"(via |by )?(udp\|tcp|off|fresh|[A-Z]+)")
_PARTS: Final = {verb: {part: before for before, part in _PART.findall(form)} for verb, form in FORMS.items()}
"""For each verb, maps each placeholder to the keyword that precedes it (`via` or `by`), if any."""
_PATTERNS: Final = {
    "GROUPS": r"\S+(?: \S+)*",
    "WAY": r"(?!(?:udp|tcp)$)\S+",
    "CLOCK": r"right|[+-]?[\d.]\S*(?: drift \S+)?|drift \S+",
    "KIND": "|".join(["partition", *LINK_VERBS]),
    "KEY": r"list|(?:install|use|remove) \S+",
    "udp|tcp": "udp|tcp",
    "off": "off",
    "fresh": "fresh",
}
"""Regular expressions for placeholders. A placeholder that is not listed matches any single word."""
_EXPLAINED: Final = {
    "VIA": "MEMBERS",
    "BY": "MEMBER",
    "LATE": "DELAY|off",
    "CLOCK": "[OFFSET] [drift PERCENT]|right",
    "KEY": "list|install KEY|use KEY|remove KEY",
}


def syntax(verb: str) -> str:
    """The form of a verb's arguments, as help texts and error messages show it."""
    return re.sub("[A-Z]+", lambda match: _EXPLAINED.get(match[0], match[0]), FORMS[verb])


def _pattern(verb: str) -> re.Pattern[str]:
    """Build the regular expression for a verb, with one capture group per placeholder in `FORMS`."""
    form = f" {FORMS[verb]}".rstrip().replace(" [", "(?: ").replace("]", ")?")
    return re.compile(verb + _PART.sub(lambda match: f"{match[1] or ''}({_PATTERNS.get(match[2], WORD)})", form))


class Operation(str):
    """A parsed operation. Raises ConfigError if the text is invalid.

    `parts` maps each placeholder in `FORMS` to its text, which is empty if the part was omitted.
    """

    verb: str
    parts: Mapping[str, str]

    def __new__(cls, text: str) -> "Operation":
        self = super().__new__(cls, " ".join(text.split()))
        self.verb = self.partition(" ")[0]
        if self.verb not in FORMS:
            raise ConfigError(f"there is no operation {self.verb!r}; choose from {', '.join(sorted(FORMS))}")
        match = _GRAMMAR[self.verb].fullmatch(self)
        if match is None:
            raise ConfigError(f"write it as: {self.verb} {syntax(self.verb)}".strip())
        self.parts = dict(zip(_PARTS[self.verb], match.groups(default=""), strict=True))
        for part, value in self.parts.items():
            if value and part in _CHECKS:
                _CHECKS[part](value)
        return self

    def with_parts(self, **parts: str) -> "Operation":
        """Copy the operation with some parts replaced. Empty parts are omitted."""
        values = {**self.parts, **parts}
        form = _PARTS[self.verb].items()
        return Operation(" ".join([self.verb, *(before + values[part] for part, before in form if values[part])]))

    @property
    def inverse(self) -> "Operation | None":
        """The inverse operation, or None if there is none."""
        template = INVERSES.get(self.verb)
        parts = {**self.parts, "WAY": self.parts.get("WAY") or "all"}  # `heal loss` alone would heal every link
        return None if template is None else Operation(template.format_map(parts))


def apply(faults: Faults, operation: Operation, names: Sequence[str]) -> bool:
    """Apply a fault operation and return True. Return False for other operations, such as `kill`.

    `names` lists all members in order. A new fault replaces an active fault of the same kind on the same links.
    Raises ConfigError, and changes nothing, if a member does not exist or is in two groups of a partition.
    """
    parts = operation.parts
    match operation.verb:
        case verb if verb in LINK_VERBS:
            fault = _fault(operation, names)
            faults.links[f"{verb} {_format_links(fault)}".strip()] = fault
        case "partition":
            groups = [select(group, names) for group in parts["GROUPS"].split()]
            if twice := [name for name in names if sum(name in group for group in groups) > 1]:
                raise ConfigError(f"{twice[0]} is in two groups of the partition")
            faults.partition(*groups)
        case "slow":
            _set(faults.slow, select(parts["MEMBERS"], names), _slowness(parts["LATE"]), 0.0)
        case "clock":
            _set(faults.clocks, select(parts["MEMBERS"], names), _clock(parts["CLOCK"]), TRUE_CLOCK)
        case "disk-full":
            change = faults.disk_full.difference_update if parts["off"] else faults.disk_full.update
            change(select(parts["MEMBERS"], names))
        case "heal":
            _heal(operation, faults, names)
        case "clear":
            faults.clear()
        case _:
            return False
    return True


def active(faults: Faults) -> list[str]:
    """All active faults, written as operations."""
    operations = ["partition " + " ".join(map(",".join, faults.groups))] if faults.groups else []
    for label, fault in faults.links.items():
        effect = _format_effect(label.split()[0], fault)
        operations.append(f"{effect} {_format_links(fault) or 'all' * (effect == 'cut')}".strip())
    operations += [f"stop {name}" for name in sorted(faults.paused)]
    operations += [f"slow {name} {format_duration(delay)}" for name, delay in sorted(faults.slow.items())]
    for name, clock in sorted(faults.clocks.items()):
        offset = f" {_signed(clock.offset, format_duration)}" if clock.offset else ""
        drift = f" drift {_signed(clock.drift, share_text)}" if clock.drift else ""
        operations.append(f"clock {name}{offset}{drift}")
    return operations + [f"disk-full {name}" for name in sorted(faults.disk_full)]


def _set(faulty: dict[str, T], names: Sequence[str], value: T, normal: T) -> None:
    """Set a fault on these members, or clear it if `value` equals `normal`."""
    for name in names:
        faulty.pop(name, None)
        if value != normal:
            faulty[name] = value


def key_of(name: str) -> bytes:
    """Derive an encryption key from a name, so that a scenario can say `key install my-key` and hold no secrets.

    If the name is a base64-encoded key of 16, 24 or 32 bytes, that key is returned instead.
    """
    return _literal_key(name) or blake2b(name.encode(), digest_size=32, person=b"moot lab key").digest()


def _literal_key(word: str) -> bytes | None:
    try:
        key = b64decode(word, validate=True)
    except ValueError:
        return None
    return key if len(key) in (16, 24, 32) else None


def without_key(operation: str) -> str:
    """The text of an operation for a record. A key in base64 is replaced with a name, such as `key-531350a7`."""
    match operation.split():
        case ["key", _, word, *_] if key := _literal_key(word):
            return operation.replace(word, f"key-{sha256(key).hexdigest()[:8]}")  # the id that `moot keys` shows
    return operation


def _fault(operation: Operation, names: Sequence[str]) -> LinkFault:
    """Build the LinkFault for a link operation. For `heal`, the result only identifies which links to heal."""
    parts = operation.parts
    effects: dict[str, Any] = {}
    match operation.verb:
        case "loss" | "duplicate" as verb:
            effects = {verb: share(parts["PERCENT"])}
        case "delay":
            minimum, jitter = _delay(parts["DELAY"])
            effects = {"delay": minimum, "jitter": jitter}
        case "reorder":
            effects = {"reorder": share(parts["PERCENT"]), "reorder_delay": _seconds(parts["TIME"])}
        case "cut":
            effects = {"loss": 1.0}
    source, to, both_ways = _ends(parts["WAY"]) if parts["WAY"] else ("all", "all", False)
    ends = [None if end == "all" else frozenset(select(end, names)) for end in (source, to)]
    transports: dict[str, Transport | None] = {"udp": "packet", "tcp": "stream", "": None}
    transport = transports[parts["udp|tcp"]]
    return LinkFault(source=ends[0], to=ends[1], both_ways=both_ways, transport=transport, **effects)


def _heal(operation: Operation, faults: Faults, names: Sequence[str]) -> None:
    kind, way, _ = operation.parts.values()
    if not kind:
        faults.heal()
    elif kind == "partition":
        faults.partition()
    else:
        healed = _fault(operation, names)
        mirrored = replace(healed, source=healed.to, to=healed.source) if healed.both_ways else healed
        for label, fault in list(faults.links.items()):
            # `heal cut` also ends a loss of 100%.
            kinds = (label.split()[0], "cut" if fault.loss == 1.0 else "")
            same_links = _format_links(fault) in (_format_links(healed), _format_links(mirrored))
            if kind in kinds and (same_links if way else healed.transport in (None, fault.transport)):
                del faults.links[label]


def _format_links(fault: LinkFault) -> str:
    """Format a fault's links and transport, such as `a>b udp`. Each is omitted if it is unrestricted."""
    source, to = ("all" if end is None else ",".join(sorted(end, key=natural)) for end in (fault.source, fault.to))
    if fault.both_ways and "all" in (source, to):
        way = to if source == "all" else source
    else:
        way = f"{source}{'<>' if fault.both_ways else '>'}{to}"
    transport = {"packet": "udp", "stream": "tcp", None: ""}[fault.transport]
    return f"{'' if way in ('all', 'all>all') else way} {transport}".strip()


def _format_effect(verb: str, fault: LinkFault) -> str:
    """Format a fault's verb and amount, such as `loss 10%`."""
    match verb:
        case "delay":
            variation = fault.jitter / 2
            text = f"delay {format_duration(fault.delay + variation)}"
            return f"{text}±{format_duration(variation)}" if variation else text
        case "reorder":
            return f"reorder {share_text(fault.reorder)} {format_duration(fault.reorder_delay)}"
        case _:
            return "cut" if fault.loss == 1.0 else f"{verb} {share_text(getattr(fault, verb))}"


def _seconds(text: str) -> float:
    return parse_duration(text, bare_seconds=True)


def _delay(text: str) -> tuple[float, float]:
    """Parse `50ms±20ms` into the minimum delay and the additional jitter."""
    middle, _, variation = text.replace("+-", "±").partition("±")
    centre, half = _seconds(middle), _seconds(variation) if variation else 0.0
    if half > centre:
        raise ConfigError(f"a delay of {text} could be negative")
    return round(centre - half, 9), round(2 * half, 9)


def _slowness(text: str) -> float:
    return 0.0 if text == "off" else _seconds(text)


def _clock(text: str) -> Clock:
    """Parse a clock fault such as `+5s drift -1%`, or `right` for a correct clock."""
    if text == "right":
        return TRUE_CLOCK
    offset, _, drift = text.partition("drift ")

    def signed(amount: str, read: Callable[[str], float]) -> float:
        return read(amount.strip().lstrip("+-")) * (-1 if amount.startswith("-") else 1) if amount else 0.0

    return Clock(signed(offset, _seconds), signed(drift, share))


def _signed(amount: float, text: Callable[[float], str]) -> str:
    return f"{'-' if amount < 0 else '+'}{text(abs(amount))}"


def _ends(way: str) -> tuple[str, str, bool]:
    """Parse `a>b`, `a<>b` or `a` into the source, the target, and whether both directions are affected."""
    source, *rest = ARROW.split(way, maxsplit=1)
    arrow, to = rest or ("<>", "all")
    return check(source), check(to), arrow in ("<>", "↔")


def _targets(text: str) -> None:
    if may_hold_credentials(text):
        raise ConfigError(f"{UNSUPPORTED}; name members or addresses")
    check(text)


def _groups(text: str) -> None:
    for group in text.split():
        check(group)


_CHECKS: Final[Mapping[str, Callable[[str], object]]] = {
    **dict.fromkeys(("MEMBERS", "MEMBER", "VIA", "BY"), check),
    "TARGETS": _targets,
    "GROUPS": _groups,
    "WAY": _ends,
    "PERCENT": share,
    "TIME": _seconds,
    "DELAY": _delay,
    "LATE": _slowness,
    "CLOCK": _clock,
}
"""The validator for each placeholder. Validators raise ConfigError."""
_GRAMMAR: Final = {verb: _pattern(verb) for verb in FORMS}

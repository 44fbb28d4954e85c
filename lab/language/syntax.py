"""Operations as text, such as `loss 10% 1>2 udp`, `partition 1,2 3-5` and `kill 3`.

The command line, scenarios and the live page share this grammar. MEMBERS is a selector, and LINKS names links: `a>b`
for one direction, `a<>b` for both, or `a` for all links to and from that member. A trailing `udp` or `tcp` limits a
fault to that protocol, and `port NAME` to one port of the members' program. Arguments in brackets are optional.
"""

import re
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, assert_never
from urllib.parse import quote, unquote, unquote_to_bytes

from msgspec.structs import replace

from moot.common.credentials import UNSUPPORTED, may_hold_credentials
from moot.common.durations import format_duration
from moot.common.errors import ConfigError
from moot.gossip.faults.model import Clock, MessageKind
from moot.lab.language import operations as op
from moot.lab.language.amounts import format_share, parse_seconds, parse_share
from moot.lab.language.operations import Links, Operation, Protocol
from moot.lab.language.selectors import ALL, Selector, check_name, format_selector, parse_selector

PROTOCOLS: Final[tuple[Protocol, ...]] = ("udp", "tcp")
MESSAGE_KINDS: Final = tuple(MessageKind)
_LINKS: Final = "[LINKS] [udp|tcp] [port NAME]"
_NEEDED_LINKS: Final = "LINKS [udp|tcp] [port NAME]"
_ADD_WORDS: Final = ("clients", "region", "dc", "config", "tag", "alone")
PATH_WORDS: Final = ("binary", "config")
"""A path follows these words. It is written as `escaped` returns it."""
_NUMBERED_MEMBERS: Final = re.compile(r"(?!-)[\w,-]*\d")
_ARROW: Final = re.compile("(<>|>|↔|→)")


class _WrongForm(Exception):
    """An operation has too few or too many arguments."""


class _Arguments:
    """The words that follow a verb. Each method consumes the words that it reads."""

    def __init__(self, words: Sequence[str]) -> None:
        self.rest = deque(words)

    def word(self) -> str:
        if not self.rest:
            raise _WrongForm
        return self.rest.popleft()

    def one_of[Word: str](self, choices: Sequence[Word]) -> Word | None:
        """The next word, if it is one of the choices."""
        for choice in choices:
            if self.rest and self.rest[0] == choice:
                self.rest.popleft()
                return choice
        return None

    def flag(self, word: str) -> bool:
        return self.one_of([word]) is not None

    def members(self) -> Selector:
        return parse_selector(self.word())

    def by(self) -> Selector:
        return self.members() if self.flag("by") else ALL

    def port(self) -> str | None:
        return self.word() if self.flag("port") else None

    @property
    def has_ends(self) -> bool:
        return bool(self.rest) and self.rest[0] not in (*PROTOCOLS, "port")

    def links(self) -> Links:
        """Read `[LINKS] [udp|tcp] [port NAME]`."""
        if not self.has_ends:
            return Links(protocol=self.one_of(PROTOCOLS), port=self.port())
        source, *rest = _ARROW.split(self.word(), maxsplit=1)
        arrow, to = rest or ("<>", "all")
        ends = [parse_selector(source), parse_selector(to)]
        both_ways = arrow in ("<>", "↔") and ends != [ALL, ALL]
        if both_ways and ends[0] == ALL:
            ends.reverse()  # `all<>a` is the same as `a`
        return Links(ends[0], ends[1], both_ways, self.one_of(PROTOCOLS), self.port())


def _read_blocked(kind: type[op.Cut | op.Reject], args: _Arguments) -> Operation:
    if not args.has_ends:  # the shell takes an unquoted `1>2` for a redirection, which leaves no argument
        verb = kind().verb
        raise ConfigError(f"name the links: {verb} 3, {verb} '1>2' (in a shell, with the quotes), or {verb} all")
    return kind(links=args.links())


def _parse_time(text: str) -> float:
    """A delay needs its unit, because `100` is more likely to mean milliseconds than seconds."""
    seconds = parse_seconds(text)
    if seconds and not text[-1].isalpha():
        raise ConfigError(f"{text} needs a unit, as in {text}ms or {text}s")
    return seconds


def parse_delay(text: str) -> op.Delay:
    """Parse `50ms`, `50ms±20ms` or `50ms+-20ms` into a delay on all links. Raises ConfigError."""
    delay, _, jitter = text.replace("+-", "±").partition("±")
    return op.Delay(_parse_time(delay), _parse_time(jitter or "0"))


def _read_delay(args: _Arguments) -> op.Delay:
    return replace(parse_delay(args.word()), links=args.links())


def _read_mtu(args: _Arguments) -> op.Mtu:
    size = args.word()
    if not re.fullmatch("[0-9]{1,9}", size):
        raise ConfigError(f"{size!r} is not a number of bytes, such as 1280")
    return op.Mtu(int(size), links=args.links())


def _read_drop(args: _Arguments) -> op.Drop:
    kind = args.one_of(MESSAGE_KINDS)
    if kind is None:
        raise ConfigError(f"name the kind of message, as in drop alive 2; choose from {', '.join(MESSAGE_KINDS)}")
    return op.Drop(kind, links=args.links())


def _read_partition(args: _Arguments) -> op.Partition:
    sides = [args.members()]
    while args.rest:
        sides.append(args.members())
    return op.Partition(tuple(sides))


def _read_slow(args: _Arguments) -> op.Slow:
    return op.Slow(args.members(), 0.0 if args.flag("off") else _parse_time(args.word()))


def _read_clock(args: _Arguments) -> op.SetClock:
    members = args.members()
    if args.flag("reset"):
        return op.SetClock(members, Clock())
    if args.flag("drift"):
        return op.SetClock(members, Clock(drift=_parse_signed(args.word(), parse_share)))
    offset = _parse_signed(args.word(), parse_seconds)
    drift = _parse_signed(args.word(), parse_share) if args.flag("drift") else 0.0
    return op.SetClock(members, Clock(offset, drift))


def _parse_signed(text: str, parse: Callable[[str], float]) -> float:
    if text.startswith("-"):
        return -parse(text[1:])
    return parse(text.removeprefix("+"))


def _read_heal(args: _Arguments) -> op.Heal:
    if not args.rest:
        return op.Heal()
    if args.flag("partition"):
        return op.Heal("partition")
    kind = args.one_of([str(fault.__struct_config__.tag) for fault in op.LinkOperation.__subclasses__()])
    if kind is None:
        raise _WrongForm
    dropped = args.one_of(MESSAGE_KINDS) if kind == "drop" else None
    if args.has_ends:
        return op.Heal(kind, args.links(), dropped=dropped)
    return op.Heal(kind, protocol=args.one_of(PROTOCOLS), port=args.port(), dropped=dropped)


def _read_start[S: op.StartOperation](kind: type[S], args: _Arguments) -> S:
    members = args.members()
    via = args.members() if args.flag("via") else ()
    return kind(members, via, fresh=args.flag("fresh"))


def _read_restart(args: _Arguments) -> op.Restart:
    operation = _read_start(op.Restart, args)
    while word := args.one_of(PATH_WORDS):
        operation = replace(operation, **{word: unquote(args.word())})
    return operation


def _read_add(args: _Arguments) -> op.Add:
    count = int(args.word()) if args.rest and re.fullmatch("[1-9][0-9]{0,2}", args.rest[0]) else 1
    has_program = args.rest and args.rest[0] not in _ADD_WORDS and not args.rest[0].isdecimal()
    operation = op.Add(count, args.word() if has_program else None)
    while args.rest:
        match args.word():
            case "region":
                operation = replace(operation, region=check_name(args.word(), "region"))
            case "dc":
                operation = replace(operation, datacenter=check_name(args.word(), "datacenter"))
            case "config":
                operation = replace(operation, config=unquote(args.word()))
            case "tag":
                key, equals, value = args.word().partition("=")
                if not (key and equals):
                    raise _WrongForm
                operation = replace(operation, tags=(*operation.tags, (unquote(key), unquote(value))))
            case "clients":
                operation = replace(operation, clients=True)
            case "alone":
                operation = replace(operation, alone=True)
            case _:
                raise _WrongForm
    return operation


def _read_join(args: _Arguments) -> op.Join:
    members = args.members()
    targets = args.word()
    if may_hold_credentials(targets):
        raise ConfigError(f"{UNSUPPORTED}; name members or addresses")
    return op.Join(members, parse_selector(targets))


def _read_tag(args: _Arguments) -> op.Tag:
    members = args.members()
    changes: dict[str, str | None] = {}
    while args.rest or not changes:
        key, value = _parse_tag_change(args.word())
        if key in changes:
            raise ConfigError(f"the tag {key!r} is named twice; set or remove it only once")
        changes[key] = value
    tags = tuple((key, value) for key, value in changes.items() if value is not None)
    return op.Tag(members, tags, removed=tuple(key for key, value in changes.items() if value is None))


def _parse_tag_change(word: str) -> tuple[str, str | None]:
    """Parse `KEY=VALUE`, or `KEY-`, whose value is None."""
    key, equals, value = word.partition("=")
    if key and equals:
        return _tag_text(key), _tag_text(value)
    if len(key) > 1 and key.endswith("-"):
        return _tag_text(key[:-1]), None
    raise _WrongForm


def _tag_text(word: str) -> str:
    try:
        return unquote_to_bytes(word).decode()
    except UnicodeError:
        raise ConfigError(f"a tag must be UTF-8, which {word!a} is not; write a percent sign as %25") from None


def _read_named(kind: type[op.SendEvent | op.Custom], args: _Arguments) -> Operation:
    """Read `NAME [ARGUMENT] [by MEMBER]`."""
    name = args.word()
    argument = args.word() if len(args.rest) in (1, 3) else ""  # `by MEMBER` is two words
    return kind(name, argument, by=args.by())


def _read_key(args: _Arguments) -> op.KeyRequest:
    match args.word():
        case "list":
            return op.KeyRequest("list", by=args.by())
        case "install" | "use" | "remove" as action:
            return op.KeyRequest(action, args.word(), by=args.by())
        case _:
            raise _WrongForm


class Verb(NamedTuple):
    """The form of a verb's arguments, a line of help, and the function that reads the arguments."""

    arguments: str
    help: str
    read: Callable[[_Arguments], Operation]


VERBS: Final[dict[str, Verb]] = {
    "kill": Verb("MEMBERS", "Kill members (SIGKILL).", lambda args: op.Kill(args.members())),
    "pause": Verb("MEMBERS", "Pause members (SIGSTOP).", lambda args: op.Pause(args.members())),
    "resume": Verb("MEMBERS", "Resume paused members (SIGCONT).", lambda args: op.Resume(args.members())),
    "start": Verb(
        "MEMBERS [via MEMBERS] [fresh]",
        "Start members that have exited. `via` names those to join; `fresh` discards all state but the keyring.",
        lambda args: _read_start(op.Start, args),
    ),
    "restart": Verb(
        "MEMBERS [via MEMBERS] [fresh] [binary FILE] [config FILE]",
        "Restart members without a leave. From then on, they run another `binary` or `config`, if you name one.",
        _read_restart,
    ),
    "move": Verb(
        "MEMBERS [via MEMBERS] [fresh]",
        "Restart members at new addresses.",
        lambda args: _read_start(op.Move, args),
    ),
    "clone": Verb(
        "MEMBERS [via MEMBERS] [fresh]",
        "Start a second member with the same name at another address.",
        lambda args: _read_start(op.Clone, args),
    ),
    "add": Verb(
        "[N] [GROUP|PROGRAM] [clients] [region NAME] [dc NAME] [config FILE] [tag KEY=VALUE]... [alone]",
        "Start new members. They get the pool's current keys, and join the others unless you add `alone`.",
        _read_add,
    ),
    "leave": Verb("MEMBERS", "Make members leave the pool and exit.", lambda args: op.Leave(args.members())),
    "partition": Verb(
        "SIDES",
        "Split the network into sides, such as `1,2 3-5`. Any remaining members form another side.",
        _read_partition,
    ),
    "cut": Verb(
        _NEEDED_LINKS,
        "Block traffic: 'a>b' one way, 'a<>b' both ways, 'a' to and from that member, or `all`.",
        lambda args: _read_blocked(op.Cut, args),
    ),
    "reject": Verb(
        _NEEDED_LINKS,
        "Block traffic like a firewall that answers with 'port unreachable'.",
        lambda args: _read_blocked(op.Reject, args),
    ),
    "mtu": Verb(
        f"BYTES {_LINKS}",
        "Silently drop packets larger than BYTES, such as 1280. Outside network namespaces, only UDP is affected.",
        _read_mtu,
    ),
    "drop": Verb(
        f"{'|'.join(MESSAGE_KINDS)} [LINKS]",
        "Remove one kind of gossip message from UDP packets. Push/pulls, which use TCP, are left alone.",
        _read_drop,
    ),
    "loss": Verb(
        f"PERCENT {_LINKS}",
        "Drop a fraction of packets, such as 10%. TCP retransmits lost packets, so it only gets slower.",
        lambda args: op.Loss(parse_share(args.word()), links=args.links()),
    ),
    "delay": Verb(f"DELAY {_LINKS}", "Delay all messages, for example by 50ms±20ms.", _read_delay),
    "duplicate": Verb(
        f"PERCENT {_LINKS}",
        "Deliver a fraction of packets twice.",
        lambda args: op.Duplicate(parse_share(args.word()), links=args.links()),
    ),
    "reorder": Verb(
        f"PERCENT TIME {_LINKS}",
        "Delay some packets so that later ones overtake them; `10% 50ms` delays one in ten by 50ms.",
        lambda args: op.Reorder(parse_share(args.word()), _parse_time(args.word()), links=args.links()),
    ),
    "slow": Verb(
        "MEMBERS DELAY|off",
        "Make members handle each message late, for example by 300ms; `off` removes the delay.",
        _read_slow,
    ),
    "clock": Verb(
        "MEMBERS [OFFSET] [drift PERCENT]|reset",
        "Make clocks jump (`+5s`) or run at the wrong speed (`drift 1%`); `reset` undoes both.",
        _read_clock,
    ),
    "flood": Verb(
        "MEMBERS [off]",
        "Flood members with garbage, decompression bombs and forged messages, all unencrypted.",
        lambda args: op.Flood(args.members(), on=not args.flag("off")),
    ),
    "join": Verb("MEMBERS TARGETS", "Make members join TARGETS, which are other members or addresses.", _read_join),
    "force-leave": Verb(
        "MEMBER [by MEMBER]",
        "Mark a failed member as left. A live member refutes that.",
        lambda args: op.ForceLeave(args.members(), by=args.by()),
    ),
    "prune": Verb(
        "MEMBER [by MEMBER]",
        "Remove a failed member from all member lists.",
        lambda args: op.Prune(args.members(), by=args.by()),
    ),
    "tag": Verb(
        "MEMBERS KEY=VALUE|KEY-...",
        "Set tags of members until they restart. `KEY-` removes a tag.",
        _read_tag,
    ),
    "event": Verb("NAME [PAYLOAD] [by MEMBER]", "Send a user event.", lambda args: _read_named(op.SendEvent, args)),
    "query": Verb("NAME [by MEMBER]", "Send a query.", lambda args: op.SendQuery(args.word(), by=args.by())),
    "key": Verb(
        "list|install KEY|use KEY|remove KEY [by MEMBER]",
        "List or change the keys of all members. KEY is a key in base64, or any name to derive a key from.",
        _read_key,
    ),
    "call": Verb(
        "NAME [ARGUMENT] [by MEMBER]",
        "Run an operation that the program's recipe defines.",
        lambda args: _read_named(op.Custom, args),
    ),
    "heal": Verb(
        f"[KIND {_LINKS}]", "Remove all network faults, or only one kind, such as `loss` or `drop alive`.", _read_heal
    ),
    "clear": Verb("", "End all faults, and resume paused members. Killed members stay dead.", lambda _: op.Clear()),
}


def parse_operation(text: str) -> Operation:
    """Parse an operation. Raises ConfigError, with the correct form, if the text is invalid."""
    name, *words = text.split() or [""]
    if name in ("sleep", "wait"):
        time = words[0] if words else "10s"
        raise ConfigError(
            f'there is no operation {name!r}; in a scenario, give the next step `after = "{time}"`, '
            "or set `settle` to wait at the end"
        )
    if name not in VERBS:
        raise ConfigError(f"there is no operation {name!r}; choose from {', '.join(sorted(VERBS))}")
    args = _Arguments(words)
    try:
        operation = VERBS[name].read(args)
        if args.rest:
            raise _WrongForm
    except _WrongForm:
        raise ConfigError(f"write it as: {_correct_form(name, words)}") from None
    return operation


def parse_operations(text: str) -> list[Operation]:
    """Parse operations that `and` connects, as in the undo `slow 1 1s and slow 2 off`. Raises ConfigError."""
    words = text.split()
    if words[:1] in (["event"], ["call"]):  # their payload can be any words
        return [parse_operation(text)]
    return [parse_operation(part) for part in re.split(f" and (?=(?:{'|'.join(VERBS)})(?: |$))", " ".join(words))]


def format_operations(operations: Sequence[Operation]) -> str:
    """The inverse of `parse_operations`."""
    return " and ".join(map(format_operation, operations))


def _correct_form(verb: str, words: Sequence[str]) -> str:
    """The form of a verb's arguments, or the corrected text if the words are members that lack their commas."""
    form = VERBS[verb].arguments
    needs_only_members = form.partition(" [")[0] == "MEMBERS" and verb != "clock"
    members = [word.strip(",") for word in words]
    if needs_only_members and len(members) > 1 and all(map(_NUMBERED_MEMBERS.fullmatch, members)):
        return f"{verb} {','.join(members)}"
    return f"{verb} {form}".strip()


def format_operation(operation: Operation) -> str:
    """The text of an operation. The inverse of `parse_operation`."""
    return " ".join(word for word in [operation.verb, *_arguments_of(operation)] if word)


def _arguments_of(operation: Operation) -> list[str]:
    """The words that follow the verb. Omitted arguments are empty strings."""
    match operation:
        case op.Loss() | op.Duplicate():
            return [format_share(operation.share), *_links(operation.links)]
        case op.Delay(delay, jitter):
            spread = f"±{format_duration(jitter)}" if jitter else ""
            return [format_duration(delay) + spread, *_links(operation.links)]
        case op.Reorder(share, delay):
            return [format_share(share), format_duration(delay), *_links(operation.links)]
        case op.Cut() | op.Reject():
            return [_ends(operation.links), operation.links.protocol or "", _port(operation.links.port)]
        case op.Mtu(size):
            return [str(size), *_links(operation.links)]
        case op.Drop(message_kind):
            return [message_kind.value, *_links(operation.links)]
        case op.Partition(sides):
            return [format_selector(side) for side in sides]
        case op.Slow(members, delay):
            return [format_selector(members), format_duration(delay) if delay else "off"]
        case op.SetClock(members, clock):
            return [format_selector(members), *_clock(clock)]
        case op.Flood(members, on):
            return [format_selector(members), "" if on else "off"]
        case op.Heal(kind, links, protocol, port, dropped):
            if links is None:
                return [kind or "", dropped or "", protocol or "", _port(port)]
            return [kind or "", dropped or "", _ends(links), links.protocol or "", _port(links.port)]
        case op.Clear():
            return []
        case op.Kill(members) | op.Pause(members) | op.Resume(members) | op.Leave(members):
            return [format_selector(members)]
        case op.Restart(binary=binary, config=config):
            paths = [f"{word} {escaped(path)}" for word, path in (("binary", binary), ("config", config)) if path]
            return [*_start_arguments(operation), *paths]
        case op.StartOperation():
            return _start_arguments(operation)
        case op.Add():
            return _add_arguments(operation)
        case op.Join(members, targets):
            return [format_selector(members), format_selector(targets)]
        case op.Tag():
            return _tag_arguments(operation)
        case op.ForceLeave(member) | op.Prune(member):
            return [format_selector(member), _by(operation)]
        case op.SendEvent(name, argument) | op.Custom(name, argument):
            return [name, argument, _by(operation)]
        case op.SendQuery(name):
            return [name, _by(operation)]
        case op.KeyRequest(action, key):
            return [action, key, _by(operation)]
        case _:
            assert_never(operation)


def _start_arguments(operation: op.StartOperation) -> list[str]:
    via = f"via {format_selector(operation.via)}" if operation.via else ""
    return [format_selector(operation.members), via, "fresh" if operation.fresh else ""]


def _add_arguments(operation: op.Add) -> list[str]:
    words = [str(operation.count), operation.program or "", "clients" if operation.clients else ""]
    if operation.region is not None:
        words += ["region", operation.region]
    if operation.datacenter is not None:
        words += ["dc", operation.datacenter]
    if operation.config is not None:
        words += ["config", escaped(operation.config)]
    for key, value in operation.tags:
        words += ["tag", f"{escaped(key)}={escaped(value)}"]
    return [*words, "alone" if operation.alone else ""]


def _tag_arguments(operation: op.Tag) -> list[str]:
    def escaped_key(key: str) -> str:
        return escaped(key).replace("=", "%3D")

    changes = [f"{escaped_key(key)}={escaped(value)}" for key, value in operation.tags]
    return [format_selector(operation.members), *changes, *(f"{escaped_key(key)}-" for key in operation.removed)]


def escaped(text: str) -> str:
    """Make a single word of a path or a tag. As in a URL, a space becomes `%20`."""
    return re.sub(r"[\s%]", lambda found: quote(found[0]), text)


def _links(links: Links) -> list[str]:
    is_everywhere = links.source == ALL and links.to == ALL
    return ["" if is_everywhere else _ends(links), links.protocol or "", _port(links.port)]


def _port(port: str | None) -> str:
    return "" if port is None else f"port {port}"


def _ends(links: Links) -> str:
    source = format_selector(links.source)
    if links.to == ALL and (links.both_ways or links.source == ALL):
        return source
    return f"{source}{'<>' if links.both_ways else '>'}{format_selector(links.to)}"


def _clock(clock: Clock) -> list[str]:
    if clock == Clock():
        return ["reset"]
    offset = _format_signed(clock.offset, format_duration) if clock.offset else ""
    drift = f"drift {_format_signed(clock.drift, format_share)}" if clock.drift else ""
    return [offset, drift]


def _format_signed(amount: float, format_amount: Callable[[float], str]) -> str:
    return f"{'-' if amount < 0 else '+'}{format_amount(abs(amount))}"


def _by(request: op.PoolRequest) -> str:
    return "" if request.by == ALL else f"by {format_selector(request.by)}"

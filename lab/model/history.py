"""A history describes a real or simulated run as typed records in chronological order.

A file has one JSON object per line. The first is the header, and the rest are records, whose type is in `t`:

```json
{"moot-history": 1, "scenario": "partition", "seed": 1, "source": "processes", "names": ["moot-1", "moot-2"]}
{"t":"life","at":0.01243,"agent":"moot-1","what":"started","address":"127.77.0.1:4648"}
{"t":"seen","at":0.571,"observer":"moot-1","subject":"moot-2","before":"none","status":"alive","incarnation":1}
{"t":"fault-began","at":2.6,"words":"partition moot-1 moot-2"}
```

Times are seconds since the run began, on a single clock. Fields with default values are omitted. A `Recorder`
creates the records from the events of agents.
"""

import json
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import blake2b
from typing import Annotated, Any, Literal, TypeAlias, TypeVar

from msgspec import Meta, Struct, ValidationError, convert, field, to_builtins
from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.gossip.faults.model import Faults
from moot.gossip.serf.events import MemberChange, MemberEvent, MemberLeaving, UserEventReceived
from moot.gossip.serf.members import SerfMember
from moot.gossip.swim import events as swim
from moot.lab.model.operations import active
from moot.lab.model.selectors import CLONE

FORMAT = 1
SAMPLE_INTERVAL = 1.0
"""Seconds between samples of an agent's metrics."""
UNANSWERED = -2.0
Seconds: TypeAlias = Annotated[float, Meta(ge=-sys.float_info.max, le=sys.float_info.max)]
"""A finite number."""


class Record(Struct, frozen=True, forbid_unknown_fields=True, tag_field="t"):
    at: Seconds


class Seen(Record, frozen=True, tag="seen"):
    """An observer's view of a subject changed, or the observer learned of a newer incarnation.

    Statuses are `alive suspect leaving left failed none`; `none` means "not listed". `accuser` is the member that
    reported the subject as suspect or failed. `confirmed` is how many confirmations the observer received.
    """

    observer: str
    subject: str
    before: str
    status: str
    incarnation: int = 0
    ltime: int = 0
    accuser: str = ""
    confirmed: int = 0
    address: str = ""


class Life(Record, frozen=True, tag="life"):
    """An agent's process changed state.

    `what` is `started`, `stopped` (paused), `continued`, `leaving`, `left` (exited after leaving), `killed` or
    `ended` (exited by itself). For a clone, `member` is the name it claims in the pool; otherwise it is empty.
    """

    agent: str
    what: str
    member: str = ""
    address: str = ""


class FaultBegan(Record, frozen=True, tag="fault-began"):
    """A fault such as `partition moot-1 moot-2` began."""

    operation: str = field(name="words")


class FaultEnded(Record, frozen=True, tag="fault-ended"):
    """A fault ended. `operation` is the same as in its FaultBegan record."""

    operation: str = field(name="words")


class Command(Record, frozen=True, tag="command"):
    """An operation finished. `seconds` is its duration, and `error` is empty if it succeeded.

    `agent` names the agent that ran the operation, if any.
    """

    operation: str = field(name="words")
    agent: str = ""
    seconds: Seconds = 0.0
    error: str = ""
    result: str = ""


class Waited(Record, frozen=True, tag="waited"):
    """A step finished waiting. `seconds` is the duration of the wait."""

    goal: str = field(name="words")
    seconds: Seconds
    reached: bool


class EventSent(Record, frozen=True, tag="event-sent"):
    """An agent was asked to send a user event."""

    agent: str
    name: str
    payload: str = ""


class EventDelivered(Record, frozen=True, tag="event-delivered"):
    """An agent delivered a user event."""

    agent: str
    name: str
    payload: str = ""
    ltime: int = 0


class Refuted(Record, frozen=True, tag="refuted"):
    """An agent refuted an accusation by raising its incarnation number."""

    agent: str
    incarnation: int
    accuser: str = ""


class KeyState(Record, frozen=True, tag="keys"):
    """Short hashes of an agent's gossip keys, with the primary key first."""

    agent: str
    keys: tuple[str, ...]


class Sample(Record, frozen=True, tag="sample"):
    """Measurements of an agent; -1 means not measured.

    `bytes` and `messages` count what the agent has sent so far. `health` is its health score, `ltime` is its Lamport
    time, and `http` is the response time of its API in seconds, or UNANSWERED.
    """

    agent: str
    bytes: int = -1
    messages: int = -1
    health: int = -1
    ltime: int = -1
    http: Seconds = -1.0


class Ended(Record, frozen=True, tag="ended"):
    """The run ended; the history is complete."""


AnyRecord: TypeAlias = (
    Seen
    | Life
    | FaultBegan
    | FaultEnded
    | Command
    | Waited
    | EventSent
    | EventDelivered
    | Refuted
    | KeyState
    | Sample
    | Ended
)
R = TypeVar("R")


class History(Struct, tag_field="moot-history", tag=FORMAT):
    """The records of a run. `names` lists the members.

    For a run on real agents, `began` is the Unix start time, which is used to match records to log lines.
    """

    names: list[str] = []
    scenario: str = ""
    seed: int = 0
    source: Literal["simulator", "processes"] = "simulator"
    began: Seconds = 0.0
    records: list[Record] = []

    def add(self, record: Record) -> None:
        self.records.append(record)

    def of(self, kind: type[R]) -> list[R]:
        return [record for record in self.records if isinstance(record, kind)]

    def digest(self) -> str:
        """A hash of all view changes. For a simulated run it depends only on the scenario and the seed."""
        lines = (
            f"{seen.at:.6f} {seen.observer} {seen.subject} {seen.status} {seen.incarnation}\n"
            for seen in self.of(Seen)
        )
        return blake2b("".join(lines).encode(errors="surrogatepass"), digest_size=8).hexdigest()

    def dump(self) -> Iterator[str]:
        """Yield the lines of the history file, without trailing newlines."""
        header = {key: getattr(self, key) for key in ("scenario", "seed", "source", "names")}
        yield json.dumps({"moot-history": FORMAT, **header} | ({"began": self.began} if self.began else {}))
        yield from map(encode_record, self.records)


def encode_record(record: Record) -> str:
    """Encode a record as one line. Times are rounded to microseconds."""
    # drop default values by hand, because msgspec's omit_defaults compares floats by identity
    defaults = dict(zip(reversed(record.__struct_fields__), reversed(record.__struct_defaults__), strict=False))
    fields = {key: value for key, value in to_builtins(record).items() if value != defaults.get(key)}
    rounded = {key: round(value, 6) if isinstance(value, float) else value for key, value in fields.items()}
    return json.dumps(rounded, separators=(",", ":"))


def decode_record(line: str) -> Record:
    """Parse one line into a record. Raises ConfigError."""
    return _read(line, AnyRecord)  # type: ignore[arg-type]  # mypy does not accept a union as a type object


def load(lines: Iterable[str]) -> History:
    """Parse the lines of a history file. Raises ConfigError with the number of the invalid line."""
    history = None
    for number, line in enumerate(lines, 1):
        try:
            if history is not None:
                history.add(decode_record(line))
            elif "moot-history" in line:
                history = _read(line, History)
            else:
                break
        except ConfigError as error:
            raise ConfigError(f"line {number}: {error}") from None
    if history is None:
        raise ConfigError("line 1: not a history header")
    return history


def _read(line: str, kind: type[R]) -> R:
    try:  # use json, because msgspec rejects the lone surrogates that represent non-UTF-8 bytes in names
        return convert(json.loads(line), kind)
    except ValidationError as error:
        raise ConfigError(str(error)) from None
    except (ValueError, RecursionError):
        raise ConfigError("not JSON") from None


class Recorder:
    """Turns agent events and fault changes into records, and passes each record to `add`."""

    def __init__(self, add: Callable[[Record], None]) -> None:
        self._add = add
        self._views: dict[str, dict[str, Seen]] = {}
        self._faults: list[str] = []
        self._keys: dict[str, tuple[str, ...]] = {}

    def event(self, at: float, observer: str, event: object) -> None:
        """Record an event from an observer's engine. Events with no matching record type are ignored."""
        match event:
            case MemberEvent(change=change, member=member, source=accuser):
                status = "none" if change is MemberChange.REAP else member.status.value
                self._see_member(at, observer, member, status, accuser)
            case MemberLeaving(member=member):
                incarnation = max(member.record.incarnation, self._last(observer, member.name).incarnation)
                self._see(at, observer, member.name, member.status.value, incarnation, ltime=member.ltime)
            case swim.MemberSuspected(member=record, source=accuser):
                self._see(at, observer, record.name, "suspect", record.incarnation, accuser=accuser)
            case swim.SuspicionLifted(member=record):
                self._see(at, observer, record.name, "alive", record.incarnation)
            case swim.SuspicionExpired(member=record, confirmed=confirmed):
                votes = {"accuser": self._last(observer, record.name).accuser, "confirmed": confirmed}
                self._see(at, observer, record.name, "suspect", record.incarnation, **votes)
            case swim.Refutation(incarnation=incarnation, source=accuser):
                self._add(Refuted(at, observer, incarnation, accuser))
            case UserEventReceived(event=received):
                payload = received.payload.decode(errors="replace")
                self._add(EventDelivered(at, observer, received.name, payload, received.ltime))

    def life(self, at: float, agent: str, what: str, address: str = "") -> None:
        """Record a process state change. When an agent starts, its previous view is discarded."""
        if what == "started":
            self._views.pop(agent, None)
            self._keys.pop(agent, None)
        self._add(Life(at, agent, what, agent.partition(CLONE)[0] if CLONE in agent else "", address))

    def faults(self, at: float, faults: Faults, floods: Sequence[str] = ()) -> None:
        """Record which faults began or ended since the last call. Pauses are recorded by `life()` instead."""
        current = [fault for fault in (*active(faults), *floods) if not fault.startswith("stop ")]
        for fault in self._faults:
            if fault not in current:
                self._add(FaultEnded(at, fault))
        for fault in current:
            if fault not in self._faults:
                self._add(FaultBegan(at, fault))
        self._faults = current

    def keys(self, at: float, agent: str, keys: Sequence[bytes]) -> None:
        """Record an agent's keys (primary key first) if they have changed."""
        hashes = tuple(blake2b(key, digest_size=6).hexdigest() for key in keys)
        if self._keys.get(agent) != hashes:
            self._keys[agent] = hashes
            self._add(KeyState(at, agent, hashes))

    def _last(self, observer: str, subject: str) -> Seen:
        """The last record of an observer's view of a subject."""
        return self._views.get(observer, {}).get(subject) or Seen(0.0, observer, subject, "none", "none")

    def _see_member(self, at: float, observer: str, member: SerfMember, status: str, accuser: str) -> None:
        last = self._last(observer, member.name)
        incarnation, confirmed = member.record.incarnation, 0
        if status == "failed":
            accuser, confirmed = accuser or last.accuser, last.confirmed
        if status in ("left", "none"):
            # intents carry no incarnation, so the Serf layer's value may be older than the last one recorded
            incarnation = max(incarnation, last.incarnation)
        votes = {"accuser": accuser, "confirmed": confirmed}
        self._see(
            at, observer, member.name, status, incarnation, ltime=member.ltime, address=str(member.address), **votes
        )

    def _see(self, at: float, observer: str, subject: str, status: str, incarnation: int, **more: Any) -> None:
        """Record a changed view. The Lamport time and the address default to their previous values."""
        last = self._last(observer, subject)
        changes = {"accuser": "", "confirmed": 0} | more
        seen = replace(last, at=at, before=last.status, status=status, incarnation=incarnation, **changes)
        self._add(seen)
        self._views.setdefault(observer, {})[subject] = seen
        if status == "none":
            del self._views[observer][subject]

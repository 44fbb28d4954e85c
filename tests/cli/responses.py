"""Parts of an agent's responses, with defaults for the fields that a test does not care about."""

from typing import Any

from msgspec.structs import replace

from moot.http.schema import Contact, Event, EventKind, EventMember, MemberView, RoundTripTimes, Versions

TIME = "2026-11-24T00:07:26.123Z"


def member_view(name: str, **fields: Any) -> MemberView:
    unknown = Contact(state="unknown", tried=None, answered=None, reason="")
    view = MemberView(
        name=name,
        address="127.0.0.2:4648",
        status="alive",
        incarnation=4,
        ltime=1,
        flaps=0,
        udp=unknown,
        tcp=unknown,
        rtt=RoundTripTimes(measured=0.0009, estimated=None),
        suspicion=None,
        change=None,
        versions=Versions(1, 5, 2, 2, 5, 4),
    )
    return replace(view, **fields)


def event(kind: str, name: str, **fields: Any) -> Event:
    """An event about the member with this name."""
    member = EventMember(name=name, address="127.0.0.2:4648", status="alive", incarnation=1)
    return Event(id="a.1", time=TIME, kind=EventKind(kind), member=member, **fields)

"""Responses of an agent or a supervisor, with defaults for the fields that a test does not care about."""

from typing import Any

from msgspec import convert
from msgspec.structs import replace

from moot.http.schema import Contact, Event, EventKind, EventMember, MemberView, RoundTripTimes, Versions
from moot.lab.cluster.status import ClusterAgent, ClusterStatus
from moot.lab.interpreter.backend import ProcessState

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


def cluster_agent(name: str, program: str = "moot", state: str = "running") -> ClusterAgent:
    is_member = program != "client"
    return ClusterAgent(
        name, name, program, "127.1.1.1", {"gossip": 1, "http": 2}, "", is_member, pid=7, state=ProcessState(state)
    )


def cluster_status(
    views: dict[str, dict[str, str]], *agents: ClusterAgent, suspects: tuple[str, ...] = ()
) -> ClusterStatus:
    about = {"name": "a", "spec": {"group": [{"name": "a"}]}, "pid": 1, "directory": "", "agents": agents}
    now = {"views": views, "suspects": dict.fromkeys(views, suspects), "faults": [], "age": 0.0, "busy": False}
    return convert(about | now, ClusterStatus)

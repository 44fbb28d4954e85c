"""The parts of Nomad's responses that the client reads.

Real Nomad and Consul send further keys about a member, which are kept. These types are dicts that are checked by
hand, so that `moot members` does not load msgspec, which would add a tenth to its run time.
"""

from typing import Any, Final, TypedDict, cast

MEMBER_TYPES: Final = {"Name": str, "Addr": str, "Port": int, "Status": str, "Tags": dict}
CONSUL_STATUSES: Final = {0: "none", 1: "alive", 2: "leaving", 3: "left", 4: "failed"}
"""Consul reports Serf's statuses as numbers."""


class Member(TypedDict):
    """An entry of /v1/agent/members."""

    Name: str
    Addr: str
    Port: int
    Status: str
    Tags: dict[str, str]


class Members(TypedDict):
    """The response of /v1/agent/members. The other keys describe the server whose list this is."""

    ServerName: str
    ServerRegion: str
    ServerDC: str
    Members: list[Member]


class AgentSelf(TypedDict):
    """The response of /v1/agent/self."""

    config: dict[str, Any]
    member: dict[str, Any]
    stats: dict[str, dict[str, str]]


class JoinCount(TypedDict):
    """The response of /v1/agent/join."""

    num_joined: int
    error: str


def read_member(entry: object) -> Member:
    """Check an entry of the member list. Raises ValueError."""
    if not isinstance(entry, dict):
        raise ValueError("a member is not an object")
    member = {**entry, "Tags": entry.get("Tags") or {}}  # Go sends a nil map as null
    for key, kind in MEMBER_TYPES.items():
        if not isinstance(member.get(key), kind):
            raise ValueError(f"a member has no valid `{key}`")
    if not all(isinstance(value, str) for value in member["Tags"].values()):
        raise ValueError("a member has a tag that is not a string")
    return cast(Member, member)


def read_members(response: object) -> Members:
    """Check the response of /v1/agent/members. Raises ValueError."""
    match response:
        case {"ServerName": str(name), "ServerRegion": str(region), "ServerDC": str(dc), "Members": list(entries)}:
            members = [read_member(entry) for entry in entries]
            return Members(ServerName=name, ServerRegion=region, ServerDC=dc, Members=members)
    raise ValueError("the response is not a member list")


def read_consul_member(entry: object) -> Member:
    """Check an entry of Consul's member list, and convert it to Nomad's format. Raises ValueError."""
    if not isinstance(entry, dict):
        raise ValueError("a member is not an object")
    status = entry.get("Status")
    return read_member({**entry, "Status": CONSUL_STATUSES.get(status) if isinstance(status, int) else None})

"""Reads the members and the leader from a moot, Nomad or Consul agent. Every request here is a GET."""

import os
from collections.abc import Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from moot.gossip.errors import ConfigError
from moot.gossip.faults.selectors import natural
from moot.http.client import ApiClient, ApiError, Product, Unreachable
from moot.http.environment import client_of, is_consul_address, with_scheme

Member = dict[str, Any]
"""An entry of Nomad's /v1/agent/members."""

CONSUL_STATUSES: Final = {0: "none", 1: "alive", 2: "leaving", 3: "left", 4: "failed"}
"""Consul reports Serf's statuses as numbers."""
LEADER_TIMEOUT: Final = 3.0
"""How long a leader may take to respond, in seconds. Raft replaces a leader that is silent for 1 to 10 s."""
LEADER_READS: Final[Mapping[Product, tuple[str, Mapping[str, str]]]] = {
    "nomad": ("/v1/status/leader", {}),
    "consul": ("/v1/catalog/node/moot", {"consistent": ""}),
}
"""For each product, a small read that only a working leader can answer. Consul's node need not exist."""


class MemberList(NamedTuple):
    """The members as one agent sees them, sorted by name.

    `node`, `region` and `datacenter` describe that agent. A Nomad client passes on the list of one of its servers.
    """

    node: str
    region: str
    datacenter: str
    members: list[Member]

    @property
    def observer(self) -> str:
        """The agent's name as a member, which includes the region in a nomad pool."""
        with_region = f"{self.node}.{self.region}"
        return with_region if any(member["Name"] == with_region for member in self.members) else self.node


def identify(address: str, timeout: float, variables: Mapping[str, str] = os.environ) -> ApiClient:
    """Find out which product serves an address, and return a client with that product's token and TLS settings.

    No token is sent before the product is known. `timeout` is in seconds. Raises ApiError, ConfigError for unusable
    files, and ValueError for an invalid address.
    """
    url = with_scheme(address, variables)
    errors: list[ApiError | ConfigError] = []
    for guess in _guesses(address, variables):
        try:
            client = client_of(url, timeout, variables, guess, anonymous=True)
            product = _product_of(client)
        except ConfigError as error:  # an unusable TLS file, which the other product does not need
            errors.append(error)
        except Unreachable as error:
            errors.append(error)
            if error.timed_out or not error.url.startswith("https://"):
                break  # other TLS settings would not help
        else:
            return client_of(url, timeout, variables, product)
    raise errors[0]


def _guesses(address: str, variables: Mapping[str, str]) -> tuple[Product, Product]:
    """The products whose TLS variables to try, the likelier first. An operator may have set those of both."""
    has_only_consul_ca = "CONSUL_CACERT" in variables and "NOMAD_CACERT" not in variables
    if is_consul_address(address, variables) or has_only_consul_ca:
        return "consul", "moot"
    return "moot", "consul"


def _product_of(client: ApiClient) -> Product:
    """Tell the products apart by two paths, each of which one product answers without asking a server."""
    if _serves(client, "/v1/moot/openapi"):
        return "moot"
    return "consul" if _serves(client, "/v1/agent/services") else "nomad"


def _serves(client: ApiClient, path: str) -> bool:
    try:
        client.request("GET", path)
    except ApiError as error:
        if error.status not in (403, 404):
            raise
        return error.status == 403
    return True


def member_list(client: ApiClient) -> MemberList:
    """Ask an agent for its members. Consul's are converted to Nomad's format. Raises ApiError."""
    try:
        found = _consul_members(client) if client.product == "consul" else _nomad_members(client)
        found.members.sort(key=lambda member: natural(member["Name"]))
    except (KeyError, TypeError):
        raise ApiError(200, "", f"the server at {client.url} does not speak the agent's API") from None
    return found


def _nomad_members(client: ApiClient) -> MemberList:
    response = client.members()
    return MemberList(response["ServerName"], response["ServerRegion"], response["ServerDC"], [*response["Members"]])


def _consul_members(client: ApiClient) -> MemberList:
    rows = client.get("/v1/agent/members", list)
    if not rows:  # Consul omits the members that the token may not read; an agent always knows itself
        raise ApiError(403, "", "Consul lists no members, because the token may not read nodes")
    members = [{**row, "Status": CONSUL_STATUSES[row["Status"]]} for row in rows]
    try:
        config = client.get("/v1/agent/self", dict)["Config"]
    except ApiError as error:
        if error.status != 403:
            raise
        # the token may read nodes but not agents, which is enough for `consul members`
        url = urlsplit(client.url)
        at_host = [member["Name"] for member in members if member["Addr"] == url.hostname]
        return MemberList(at_host[0] if len(at_host) == 1 else url.netloc, "", "", members)
    return MemberList(config["NodeName"], "", config["Datacenter"], members)


def leader_problem(client: ApiClient) -> str:
    """Evidence that the servers of a Nomad or Consul agent have no working leader, or "" if they have one.

    A follower names its old leader until an election starts, so the leader must also answer a read. Raises ApiError.
    """
    path, query = LEADER_READS[client.product]
    leader = ""
    try:
        leader = client.get("/v1/status/leader", str, {"stale": ""}, LEADER_TIMEOUT)
        if not leader:
            return "the agent knows no leader"
        client.request("GET", path, query, LEADER_TIMEOUT)
    except ApiError as error:
        subject = f"the last leader, {leader}," if leader else "the agent's server"
        if isinstance(error, Unreachable) and error.timed_out:
            return f"{subject} did not respond within {LEADER_TIMEOUT:g} s"
        if error.status != 500:
            raise
        return f"{subject} did not respond: {error}"
    return ""

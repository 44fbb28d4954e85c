"""How commands tell moot, Nomad and Consul apart, and which secrets they send. tests/peers has the real programs."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import pytest
import trio

from moot.http.client.api import ApiClient, ApiError, NotAnAgent
from moot.http.client.environment import default_consul_url, with_standard_port
from moot.http.client.inspection import MemberList, identify, is_only_client, member_list
from moot.http.client.nomad import Member
from moot.http.messages import Request, Response
from tests.http.servers import HOST, serving

TOKENS = {"MOOT_TOKEN": "for-moot", "NOMAD_TOKEN": "for-nomad", "CONSUL_HTTP_TOKEN": "for-consul"}
ROW = {"Name": "a", "Addr": "127.0.0.1", "Port": 1, "Tags": {}}
NOMAD = {
    "/v1/agent/servers": Response(status=501),
    "/v1/agent/members": {
        "ServerName": "a",
        "ServerRegion": "global",
        "ServerDC": "dc1",
        "Members": [ROW | {"Status": "failed"}],
    },
}
CONSUL = {
    "/v1/kv/": Response(status=400),
    "/v1/agent/members": [ROW | {"Status": 4}],
    "/v1/agent/self": {"Config": {"NodeName": "a", "Datacenter": "dc1"}},
}


@dataclass
class Api:
    """Serves fixed responses or JSON by path, and records the tokens that it receives."""

    bodies: Mapping[str, object]
    tokens: set[tuple[str, str]] = field(default_factory=set)

    async def __call__(self, request: Request) -> Response:
        self.tokens |= {(name, value) for name, value in request.headers.items() if "token" in name}
        body = self.bodies.get(request.path, Response(status=404))
        return body if isinstance(body, Response) else Response(json.dumps(body).encode())

    async def members(self, **variables: str) -> MemberList:
        async with serving(self) as live:
            client = await trio.to_thread.run_sync(identify, str(live.address), 30.0, TOKENS | variables)
            return await trio.to_thread.run_sync(member_list, client)


@pytest.mark.parametrize(
    ("bodies", "token"),
    [
        ({**NOMAD, "/v1/moot/product": {"product": "moot"}}, ("x-nomad-token", "for-moot")),
        (NOMAD, ("x-nomad-token", "for-nomad")),
        (CONSUL, ("x-consul-token", "for-consul")),
    ],
    ids=["moot", "nomad", "consul"],
)
async def test_each_product_receives_only_its_own_token(bodies: Mapping[str, object], token: tuple[str, str]) -> None:
    api = Api(bodies)
    listed = await api.members()
    assert (listed.observer, listed.members) == ("a", [ROW | {"Status": "failed"}])
    assert api.tokens == {token}


@pytest.mark.parametrize(("content", "token"), [("in-file\n", "in-file"), ("", "for-consul"), ("\n", "for-consul")])
async def test_consuls_token_file_is_preferred_unless_it_is_empty(content: str, token: str, tmp_path: Path) -> None:
    await trio.Path(tmp_path / "token").write_text(content)
    api = Api(CONSUL)
    await api.members(CONSUL_HTTP_TOKEN_FILE=str(tmp_path / "token"))
    assert api.tokens == {("x-consul-token", token)}


@pytest.mark.parametrize("form", ["{}", "[::ffff:{}]"])
async def test_a_consul_agent_that_hides_its_name_is_recognized_by_its_address(form: str) -> None:
    hidden = {"/v1/agent/members": [ROW | {"Addr": HOST, "Status": 1}], "/v1/agent/self": Response(status=403)}
    async with serving(Api(hidden)) as live:
        client = ApiClient(f"{form.format(HOST)}:{live.address.port}", product="consul")
        assert (await trio.to_thread.run_sync(member_list, client)).observer == "a"


def consul_self(total: int) -> object:
    stats = {"serf_lan": {"members": str(total), "failed": "1"}}
    return {"Config": {"NodeName": "a", "Datacenter": "dc1"}, "Stats": stats}


@pytest.mark.parametrize(
    ("itself", "is_filtered", "hidden"),
    [
        (consul_self(1), False, ""),
        (consul_self(3), False, "the agent counts 3 members, 1 of them failed, but lists 1"),
        (Response(status=403), True, "Consul says that it has filtered the list"),
        (Response(status=403), False, None),
    ],
)
async def test_a_partial_list_of_consul_is_recognized(itself: object, is_filtered: bool, hidden: str | None) -> None:
    headers = (("X-Consul-Results-Filtered-By-ACLs", "true"),) if is_filtered else ()
    members = Response(json.dumps([ROW | {"Status": 1}]).encode(), headers=headers)
    assert (await Api({**CONSUL, "/v1/agent/members": members, "/v1/agent/self": itself}).members()).hidden == hidden


@pytest.mark.parametrize(
    ("address", "ssl", "expected"),
    [
        ("consul.example", "true", "https://consul.example:443"),
        ("consul.example", "", "http://consul.example:80"),
        ("http://consul.example", "1", "https://consul.example:443"),
        ("HTTP://[::1]:8500", "true", "https://[::1]:8500"),
        ("https://consul.example:8501", "false", "https://consul.example:8501"),
    ],
)
def test_consuls_variables_choose_the_scheme_and_the_port(address: str, ssl: str, expected: str) -> None:
    assert default_consul_url({"CONSUL_HTTP_ADDR": address, "CONSUL_HTTP_SSL": ssl}) == expected


async def test_consul_gets_no_token_in_plain_text_if_tls_is_wanted() -> None:
    api = Api(CONSUL)
    async with serving(api) as live:
        variables = {**TOKENS, "CONSUL_HTTP_SSL": "true"}
        client = await trio.to_thread.run_sync(identify, f"http://{live.address}", 30.0, variables)
    assert (client.url, api.tokens) == (f"https://{live.address}", set())


@pytest.mark.parametrize("bodies", [{}, {"/v1/moot/product": Response(b"<html>")}, {"/v1/moot/product": {}}])
async def test_a_server_that_is_not_an_agent_receives_no_token(bodies: Mapping[str, object]) -> None:
    api = Api(bodies)
    with pytest.RaisesGroup(NotAnAgent, allow_unwrapped=True):
        await api.members()
    assert api.tokens == set()


@pytest.mark.parametrize(
    "members", [None, [{"Name": "a"}], ["a"], [ROW | {"Status": 1}], [ROW | {"Status": "alive", "Tags": {"a": 1}}]]
)
async def test_an_invalid_member_list_is_an_error(members: object) -> None:
    listed = {"ServerName": "a", "ServerRegion": "global", "ServerDC": "dc1", "Members": members}
    with pytest.RaisesGroup(NotAnAgent, allow_unwrapped=True):
        await Api({**NOMAD, "/v1/agent/members": listed}).members()


@pytest.mark.parametrize(
    ("address", "expected"),
    [
        ("https://nomad.example", "https://nomad.example:443"),
        ("http://[::1]/behind", "http://[::1]:80/behind"),
        ("https://nomad.example:4646", "https://nomad.example:4646"),
        ("nomad.example", "nomad.example"),
        ("https://ops:a@b@nomad.example", "https://ops:a@b@nomad.example:443"),
        ("https://ops:secret@nomad.example:4646", "https://ops:secret@nomad.example:4646"),
    ],
)
def test_a_url_from_nomads_variable_has_the_port_of_its_scheme(address: str, expected: str) -> None:
    assert with_standard_port(address) == expected


@pytest.mark.parametrize(
    ("health", "expected"),
    [
        ({"client": {"ok": True}}, True),
        (Response(b'{"client": {"ok": false}}', status=500), True),
        ({"client": {"ok": True}, "server": {"ok": True}}, False),
        (Response(b"Permission denied", status=403), False),
    ],
)
async def test_the_health_check_shows_whether_an_agent_is_only_a_client(health: object, expected: bool) -> None:
    async with serving(Api({"/v1/agent/health": health})) as live:
        assert await trio.to_thread.run_sync(is_only_client, ApiClient(str(live.address))) == expected


def test_a_client_for_another_product_sends_only_get_requests() -> None:
    with pytest.raises(ApiError, match="moot only reads from real Nomad"):
        ApiClient("127.0.0.1:1", product="nomad").force_leave("s1.global")


def test_the_observer_is_named_with_its_region_even_if_another_region_has_the_same_node() -> None:
    members = [Member(Name=name, Addr="127.0.0.1", Port=1, Status="alive", Tags={}) for name in ("a.eu", "a.us")]
    assert MemberList("a", "us", "dc1", members).observer == "a.us"

"""The client role's list of servers, with real servers of the RPC port."""

import socket
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from functools import partial
from itertools import product
from typing import Any
from unittest.mock import patch

import pytest
import trio
from msgspec import to_builtins
from trio import open_tcp_stream

from moot.agent import client_mode
from moot.agent.client_mode import ClientMode
from moot.agent.nomad_rpc.client import NomadRpcClient, NomadRpcError
from moot.agent.nomad_rpc.protocol import Header
from moot.gossip.address import Address
from moot.gossip.net.node import Node
from moot.gossip.net.targets import resolve_target
from moot.gossip.serf.members import MemberStatus
from moot.gossip.wire.pack import pack
from moot.http.agent import ApiSettings
from moot.http.handlers.agent_api import without_members
from moot.http.nomad_schema import MembersResponse
from tests.http.fakes import fake_member, identity, server_tags
from tests.http.servers import Server, serving_rpc
from tests.support.pool import PATIENCE, ScriptedResolver, no_threads, until
from tests.support.rpc import RecordingLog

DEAD = "127.46.8.99:4647"


def client(*configured: str, node: Node | None = None, log: RecordingLog | None = None) -> ClientMode:
    rpc = NomadRpcClient("global", is_server=False)
    return ClientMode(configured, region="global", node_id="id", rpc=rpc, log=log or RecordingLog(), node=node)


def join(*servers: Server) -> None:
    """Let these servers see only each other."""
    members = [
        member for server in servers if (member := server.backend.fake.member(server.backend.identity.gossip_name))
    ]
    for server in servers:
        server.backend.fake.table = [*members]
        server.backend.fake.members_version += 1


async def test_the_list_follows_the_alive_servers_of_the_region() -> None:
    async with serving_rpc("127.46.8.1") as first, serving_rpc("127.46.8.2", "s2") as second:
        join(first, second)
        port = second.rpc.address.port
        first.backend.fake.table += [
            fake_member("e1.eu", "127.46.8.3", server_tags("eu")),
            fake_member("odd.global", "127.46.8.4", server_tags(rpc_addr="nonsense")),
            fake_member("other.global", "127.46.8.5", server_tags(port=str(port), rpc_addr="10.0.0.5")),
        ]
        mode = client(first.address)
        assert await mode.refresh()
        assert sorted(mode.servers) == sorted([f"10.0.0.5:{port}", first.address, second.address])
        mode.servers[:] = [first.address]
        first.backend.fake.set_status("s2.global", MemberStatus.FAILED)
        assert await mode.refresh()
        assert second.address not in mode.servers


async def test_an_agent_with_both_roles_follows_its_member_list_until_servers_are_set() -> None:
    async with serving_rpc("127.46.8.1") as first, serving_rpc("127.46.8.2", "s2") as second:
        join(first)
        mode = client(node=first.backend.node)
        assert mode.servers == [first.address]
        join(first, second)
        assert sorted(mode.servers) == [first.address, second.address]
        assert await mode.refresh()
        assert not first.rpc.counters.requests + second.rpc.counters.requests
        assert await mode.set_servers([second.address]) == []
        join(first, second)
        assert mode.servers == [second.address]


@pytest.mark.parametrize("wrong", [DEAD, "nope.invalid"])
async def test_an_agent_uses_its_own_server_while_no_other_responds_and_says_so_once(wrong: str) -> None:
    async with serving_rpc("127.46.8.1") as own:
        log = RecordingLog()
        mode = client(wrong, node=own.backend.node, log=log)
        assert mode.problem == "no server has responded yet"
        for _ in range(3):
            assert (await refreshed(mode), mode.problem) == ([own.address], "")
        (line,) = log.lines
        assert wrong in line


async def test_an_agents_own_pool_takes_no_part_in_the_choice_of_servers() -> None:
    async with pool_of(4) as (configured, own, *own_peers):
        join(configured)
        join(own, *own_peers)
        mode = client(configured.address, node=own.backend.node)
        for _ in range(2):
            with patch("trio.open_tcp_stream", partial(connect_only_to, own)):
                assert await refreshed(mode) == addresses([own, *own_peers])
            assert await refreshed(mode) == [configured.address]


async def test_an_agent_returns_to_its_own_server_only_after_the_keep_time(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving_rpc("127.46.8.1") as own:
        mode = client(node=own.backend.node)
        for keep_time, is_healthy, servers in ((3600.0, False, [DEAD]), (0.0, True, [own.address])):
            monkeypatch.setattr(client_mode, "KEEP_TIME", keep_time)
            await mode.set_servers([DEAD])
            assert (await mode.refresh(), mode.servers) == (is_healthy, servers)


@pytest.mark.parametrize("fallback", ["own", "configured"])
@pytest.mark.parametrize("has_responded", [False, True])
async def test_a_fallback_forgets_a_list_that_was_set_unless_it_has_responded(
    fallback: str, has_responded: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client_mode, "KEEP_TIME", 0.0)
    async with pool_of(3) as (home, *given):
        join(home)
        join(*given)
        mode = client(node=home.backend.node) if fallback == "own" else client(home.address)
        await mode.refresh()
        await mode.set_servers(addresses(given))
        if has_responded:
            assert await refreshed(mode) == addresses(given)
        with patch("trio.open_tcp_stream", partial(connect_only_to, home)):
            assert await refreshed(mode) == [home.address]
        assert await refreshed(mode) == addresses(given if has_responded else [home])


async def test_a_list_that_is_repeated_during_a_fallback_is_forgotten_later(monkeypatch: pytest.MonkeyPatch) -> None:
    async def repeat_and_connect(host: str, port: int) -> trio.SocketStream:
        if host == home.rpc.address.host:
            with patch.object(client_mode, "KEEP_TIME", 3600.0):
                await mode.set_servers(addresses(given))
        return await connect_only_to(home, host, port)

    monkeypatch.setattr(client_mode, "KEEP_TIME", 0.0)
    async with pool_of(3) as (home, *given):
        join(home)
        join(*given)
        mode = client(home.address)
        await mode.set_servers(addresses(given))
        with patch("trio.open_tcp_stream", repeat_and_connect):
            assert await refreshed(mode) == addresses(given)
        await mode.set_servers(addresses(given))  # this ends the keep time
        with patch("trio.open_tcp_stream", partial(connect_only_to, home)):
            assert await refreshed(mode) == [home.address]
        assert await refreshed(mode) == [home.address]


async def test_an_agent_that_uses_its_own_server_also_names_a_wrong_region_once() -> None:
    async with serving_rpc("127.46.8.1") as own, serving_rpc("127.46.8.2", region="eu") as configured:
        log = RecordingLog()
        mode = client(configured.address, node=own.backend.node, log=log)
        for _ in range(2):
            with patch("trio.open_tcp_stream", partial(connect_only_to, own)):
                assert await refreshed(mode) == [own.address]
            assert await refreshed(mode) == [own.address]
        assert ["the servers are in: eu" in line for line in log.lines] == [False, True]


async def test_a_client_outlasts_a_lack_of_threads_for_lookups() -> None:
    mode = client("configured.invalid")
    mode.servers[:] = ["announced.invalid:4647"]
    with no_threads():
        assert not await mode.refresh()
    assert "lookup configured.invalid: can't start new thread" in mode.problem


async def test_a_client_finds_the_servers_that_replaced_those_it_knew() -> None:
    async with serving_rpc("127.46.8.2", "s2") as new:
        async with serving_rpc("127.46.8.1") as old:
            join(old, new)
            mode = client(old.address)
            await mode.refresh()
        join(new)
        assert await mode.refresh()
        assert mode.servers == [new.address]


async def test_the_configured_names_are_looked_up_again_while_no_server_responds() -> None:
    async with serving_rpc("127.0.0.1") as server:
        mode = client("nope.invalid", f"localhost:{server.rpc.address.port}")
        mode.servers[:] = [DEAD]
        assert await mode.refresh()
        assert mode.servers == [server.address]
    assert not await mode.refresh()
    assert mode.servers == [server.address], "the list stays when no server responds"


async def test_servers_send_their_members_only_for_the_access_token() -> None:
    async with serving_rpc("127.46.8.1") as server:
        server.backend.api = ApiSettings(token="s3cret")
        rpc = NomadRpcClient("global", is_server=False)
        assert (await rpc.call(server.address, "Status.Members", MembersResponse, token="s3cret")).members
        for token, text in (("", "Permission denied"), ("wrong", "ACL token not found")):
            with pytest.raises(NomadRpcError, match=text):
                await rpc.call(server.address, "Status.Members", MembersResponse, token=token)


async def test_all_addresses_of_a_name_are_tried_while_another_name_gets_no_answer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(client_mode, "TIMEOUT", 3600.0)
    monkeypatch.setattr(client_mode, "OMITTED_TIMEOUT", 0.1)
    async with serving_rpc("127.46.8.1") as server:
        join(server)
        stale = [f"127.46.8.{number}" for number in range(90, 99)]
        trio.socket.set_custom_hostname_resolver(ScriptedResolver({"servers": [*stale, "127.46.8.1"]}))
        name = f"servers:{server.rpc.address.port}"
        mode, other = client("slow", name), client()
        with trio.fail_after(PATIENCE):
            assert await mode.refresh()
        assert await other.set_servers([name]) == []
        assert mode.servers == [server.address]
        assert len(other.servers) == len(stale) + 1


async def test_a_client_is_healthy_only_while_a_server_responds() -> None:
    assert client().problem == "no known servers"
    async with serving_rpc("127.46.8.1") as server:
        mode = client(server.address)
        assert mode.problem == "no server has responded yet"
        await mode.refresh()
        assert mode.problem == ""
    await mode.refresh()
    assert mode.problem.startswith("no server responds: ")
    assert mode.problem.endswith(f"{server.address}: connect: connection refused")


@pytest.mark.parametrize("token", ["", "s3cret"])
async def test_a_client_in_the_wrong_region_says_so(token: str) -> None:
    async with serving_rpc("127.46.8.1", region="eu") as server:
        join(server)
        server.backend.api = ApiSettings(token=token)
        mode = client(server.address)
        assert [await mode.refresh(), await mode.refresh()] == [False, False]
        assert mode.problem.startswith("no live server is in this client's region, global; the servers are in: eu.")


async def test_servers_with_access_control_send_a_client_their_addresses() -> None:
    async with serving_rpc("127.46.8.1") as first, serving_rpc("127.46.8.2", "s2") as second:
        join(first, second)
        first.backend.api = ApiSettings(token="s3cret")
        mode = client(first.address)
        assert await mode.refresh()
        assert sorted(mode.servers) == sorted([first.address, second.address])


async def test_servers_with_access_control_need_no_leader_to_send_their_addresses() -> None:
    async with serving_rpc("127.46.8.1") as first, serving_rpc("127.46.8.2", "s2") as second:
        join(first, second)
        first.backend.fake.set_status("s2.global", MemberStatus.FAILED)
        first.backend.api = ApiSettings(token="s3cret")
        mode = client(first.address)
        assert await mode.refresh()
        assert sorted(mode.servers) == [first.address, second.address]


async def test_an_ipv4_address_is_the_same_server_in_its_mapped_form() -> None:
    async with serving_rpc("127.46.8.1") as server:
        port = server.rpc.address.port
        server.backend.fake.table = [fake_member("s1.global", "::ffff:127.46.8.1", server_tags(port=str(port)))]
        mode = client(server.address)
        assert await mode.refresh()
        assert mode.servers == [server.address]
        assert server.rpc.counters.requests.total() == 1, "the response has not omitted the configured server"
        assert await mode.set_servers([f"[::ffff:127.46.8.1]:{port}", server.address]) == []
        assert mode.servers == [server.address]


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("", "no host given"),
        ("127.0.0.1:999999", "address 999999: invalid port"),
        ("nope.invalid", "lookup nope.invalid: "),
    ],
)
async def test_one_invalid_address_leaves_the_list_unchanged(given: str, expected: str) -> None:
    mode = client()
    mode.servers[:] = [DEAD]
    (error,) = await mode.set_servers(["127.46.8.1", given])
    assert error.startswith(expected)
    assert mode.servers == [DEAD]


async def test_servers_are_set_without_contacting_them_and_stay_while_none_responds() -> None:
    mode = client()
    await mode.refresh()
    async with serving_rpc("127.46.8.1") as server:
        assert await mode.set_servers([DEAD, server.address, DEAD]) == []
        assert not server.rpc.counters.requests
    assert mode.problem == "no server has responded yet"
    assert not await mode.refresh()
    assert sorted(mode.servers) == [server.address, DEAD]
    assert mode.problem.startswith("no server responds: ")


async def test_a_refresh_that_began_earlier_does_not_overwrite_a_list_that_was_set() -> None:
    async with serving_rpc("127.46.8.1") as first, serving_rpc("127.46.8.2", "s2") as second:
        join(first, second)
        mode = client()
        mode.servers[:] = [first.address]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(mode.refresh)
            nursery.start_soon(mode.set_servers, [first.address])
        assert mode.servers == [first.address]


async def test_new_servers_are_asked_at_once_and_the_list_stays_for_a_while(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("REFRESH_MIN", "REFRESH_MAX", "KEEP_TIME"):
        monkeypatch.setattr(client_mode, name, 3600.0)
    async with serving_rpc("127.46.8.1") as first, serving_rpc("127.46.8.2", "s2") as second:
        join(first, second)
        mode = client(DEAD)
        nursery.start_soon(mode.run)
        await until(lambda: mode.problem.startswith("no server responds"))
        assert await mode.set_servers([second.address]) == []
        await until(lambda: not mode.problem)
        assert mode.servers == [second.address]
        monkeypatch.setattr(client_mode, "KEEP_TIME", 0.0)
        assert await mode.set_servers([second.address]) == []
        await until(lambda: len(mode.servers) == 2)


async def test_the_configured_servers_are_not_asked_just_after_an_update(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving_rpc("127.46.8.1") as configured:
        mode = client(configured.address)
        for keep_time, is_healthy, servers in ((3600.0, False, [DEAD]), (0.0, True, [configured.address])):
            monkeypatch.setattr(client_mode, "KEEP_TIME", keep_time)
            await mode.set_servers([DEAD])
            assert (await mode.refresh(), mode.servers) == (is_healthy, servers)


@contextmanager
def silent_servers(count: int) -> Iterator[dict[str, socket.socket]]:
    """Listeners that never answer, by address."""
    with ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.46.8.9", 0))) for _ in range(count)]
        yield {f"127.46.8.9:{listener.getsockname()[1]}": listener for listener in listeners}


async def test_a_client_finds_its_one_live_server_among_silent_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("moot.agent.nomad_rpc.client.TIMEOUT", 1.0)
    async with serving_rpc("127.46.8.1") as live, serving_rpc("127.46.8.2", "old") as configured:
        with silent_servers(100) as silent, trio.fail_after(PATIENCE):
            mode = client(configured.address)
            await mode.set_servers([*silent, live.address])
            mode.servers[:] = [*silent, live.address]
            assert await mode.refresh()
        assert mode.servers == [live.address, *silent], "the HTTP API forwards requests to the first ones"
        assert not configured.rpc.counters.connections


async def test_the_health_shows_that_new_servers_are_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving_rpc("127.46.8.1") as configured:
        mode = client(configured.address)
        assert await mode.refresh()
        monkeypatch.setattr("moot.agent.nomad_rpc.client.TIMEOUT", 1.0)
        monkeypatch.setattr(client_mode, "KEEP_TIME", 1.0)
        with silent_servers(1) as silent:
            await mode.set_servers(list(silent))
            assert not await mode.refresh()
        assert mode.problem.endswith("i/o timeout")


async def test_only_a_different_list_cancels_a_refresh(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("moot.agent.nomad_rpc.client.TIMEOUT", 3600.0)
    async with serving_rpc("127.46.8.1") as live:
        with silent_servers(1) as silent:
            ((address, listener),) = silent.items()
            mode = client()
            await mode.set_servers([address])
            nursery.start_soon(mode.run)
            await trio.lowlevel.wait_readable(listener)
            await mode.set_servers([address])
            with listener.accept()[0] as connection:  # only the first call can get this response
                connection.sendall(
                    Header("Status.Members", 1).encode() + pack(to_builtins(without_members(identity())))
                )
                await until(lambda: not mode.problem)
            await trio.lowlevel.wait_readable(listener)
            await mode.set_servers([live.address])
            await until(lambda: bool(live.rpc.counters.requests))


# ---- servers that disagree


@asynccontextmanager
async def pool_of(count: int) -> AsyncIterator[list[Server]]:
    """Servers that have joined each other."""
    async with AsyncExitStack() as stack:
        servers = [
            await stack.enter_async_context(serving_rpc(f"127.46.8.{n}", f"s{n}")) for n in range(1, count + 1)
        ]
        join(*servers)
        yield servers


def addresses(servers: Sequence[Server]) -> list[str]:
    return [server.address for server in servers]


def cut(side: Sequence[Server], other_side: Sequence[Server]) -> None:
    """Let the servers of each side list those of the other as failed."""
    for one, other in product(side, other_side):
        one.backend.fake.set_status(other.backend.identity.gossip_name, MemberStatus.FAILED)
        other.backend.fake.set_status(one.backend.identity.gossip_name, MemberStatus.FAILED)


async def client_of(first: Server) -> ClientMode:
    """A client that has learned the pool from this server, and will ask it first."""
    mode = client(first.address)
    assert await mode.refresh()
    mode.servers.sort(key=lambda address: address != first.address)
    return mode


async def refreshed(mode: ClientMode) -> list[str]:
    assert await mode.refresh()
    return sorted(mode.servers)


async def test_a_client_leaves_a_server_that_has_restarted_alone() -> None:
    async with pool_of(3) as (lone, *others):
        mode = await client_of(lone)
        join(lone)
        join(*others)
        assert await refreshed(mode) == addresses(others)
        assert await refreshed(mode) == addresses(others)


async def test_a_client_returns_to_servers_that_it_saw_fail_one_after_another() -> None:
    async with pool_of(5) as servers:
        mode = await client_of(servers[0])
        for server in servers[2:]:
            mode.servers.sort()
            cut(servers[:2], [server])
            await mode.refresh()
        assert sorted(mode.servers) == addresses(servers[2:])


async def test_a_client_keeps_asking_omitted_servers_that_do_not_respond() -> None:
    async with pool_of(3) as (lone, *others):
        mode = await client_of(lone)
        join(lone)
        join(*others)
        with patch("trio.open_tcp_stream", partial(connect_only_to, lone)):
            assert [await refreshed(mode), await refreshed(mode)] == [[lone.address], [lone.address]]
        assert await refreshed(mode) == addresses(others)


async def test_a_client_turns_to_omitted_servers_if_its_only_one_stops() -> None:
    async with pool_of(3) as (seed, *others):
        mode = await client_of(seed)
        cut([seed], others)
        with patch("trio.open_tcp_stream", partial(connect_only_to, seed)):
            assert await refreshed(mode) == [seed.address]
        with patch("trio.open_tcp_stream", partial(connect_only_to, others[0])):
            assert await refreshed(mode) == addresses(others)


async def connect_only_to(server: Server, host: str, port: int) -> trio.SocketStream:
    if host != server.rpc.address.host:
        raise ConnectionRefusedError
    return await open_tcp_stream(host, port)


async def test_a_client_remembers_its_pool_when_its_configured_server_returns_first() -> None:
    async with pool_of(3) as (lone, *others):
        mode = await client_of(lone)
        join(lone)
        join(*others)
        outage = [ConnectionRefusedError()] * 3

        async def connect_after_outage(host: str, port: int) -> trio.SocketStream:
            if outage:
                raise outage.pop()
            return await open_tcp_stream(host, port)

        with patch("trio.open_tcp_stream", connect_after_outage):
            assert await refreshed(mode) == addresses(others)


async def test_a_client_forgets_its_pool_when_a_configured_server_at_a_new_address_is_in_another() -> None:
    async with pool_of(3) as (configured, *old):
        join(configured)
        join(*old)
        mode = client(configured.address)
        mode.servers[:] = addresses(old)
        with patch("trio.open_tcp_stream", partial(connect_only_to, configured)):
            assert await refreshed(mode) == [configured.address]
        assert await refreshed(mode) == [configured.address]


@pytest.mark.parametrize("is_early", [False, True], ids=["servers start first", "client starts first"])
async def test_a_client_remembers_its_pool_when_only_a_configured_server_that_has_left_responds(
    is_early: bool,
) -> None:
    async with pool_of(3) as (seed, *others):
        mode = client(seed.address)
        if is_early:
            await miss_refresh(mode)
        assert await refreshed(mode) == addresses([seed, *others])
        await leave_and_restart(mode, seed, others)
        for _ in range(2):
            with patch("trio.open_tcp_stream", partial(connect_only_to, seed)):
                assert await refreshed(mode) == [seed.address]
            assert await refreshed(mode) == addresses(others)


async def test_a_failed_lookup_does_not_make_a_configured_server_look_new() -> None:
    async with pool_of(3) as (seed, *others):
        mode = client("servers")
        with name_of(seed):
            await mode.refresh()
        cut([seed], others)
        trio.socket.set_custom_hostname_resolver(ScriptedResolver({}))
        for responding in (seed, others[0]):  # the second is an omitted server, so the name is looked up
            with patch("trio.open_tcp_stream", partial(connect_only_to, responding)):
                assert await mode.refresh()
        await leave_and_restart(mode, seed, others)
        with name_of(seed), patch("trio.open_tcp_stream", partial(connect_only_to, seed)):
            assert await refreshed(mode) == [seed.address]
        assert await refreshed(mode) == addresses(others)


async def leave_and_restart(mode: ClientMode, server: Server, others: Sequence[Server]) -> None:
    """Let a server leave, and return alone once the client has dropped it."""
    join(*others)
    with patch("trio.open_tcp_stream", partial(connect_only_to, others[0])):
        assert await refreshed(mode) == addresses(others)
    join(server)


@contextmanager
def name_of(server: Server) -> Iterator[None]:
    """Let the target `servers` resolve to this server. A resolver could not change the port."""

    async def resolve(target: str, *options: Any) -> Sequence[Address]:
        return await resolve_target(server.address if target == "servers" else target, *options)

    with patch.object(client_mode, "resolve_target", resolve):
        yield


@pytest.mark.parametrize("is_late", [False, True], ids=["at once", "the new server starts late"])
async def test_a_client_forgets_servers_that_were_replaced_behind_a_name(is_late: bool) -> None:
    async with pool_of(4) as (new, *old):
        join(new)
        join(*old)
        mode = client("servers")
        with name_of(old[0]):
            assert await refreshed(mode) == addresses(old)
        with name_of(new):
            if is_late:
                await miss_refresh(mode)
            with patch("trio.open_tcp_stream", partial(connect_only_to, new)):
                assert await refreshed(mode) == [new.address]
            assert await refreshed(mode) == [new.address], "the old addresses may belong to strangers by now"


async def miss_refresh(mode: ClientMode) -> None:
    with patch("trio.open_tcp_stream", side_effect=ConnectionRefusedError):
        assert not await mode.refresh()


async def test_a_client_asks_only_one_server_while_that_lists_a_majority() -> None:
    async with pool_of(3) as servers:
        mode = await client_of(servers[0])
        cut(servers[:2], servers[2:])
        assert await refreshed(mode) == addresses(servers[:2])
        assert [server.rpc.counters.requests.total() for server in servers] == [2, 0, 0]


async def test_a_new_client_compares_its_configured_servers() -> None:
    async with pool_of(3) as (lone, *others):
        cut([lone], others)
        assert await refreshed(client(lone.address)) == [lone.address]
        join(lone)
        for configured in (others, others[:1]):
            assert await refreshed(client(*addresses([lone, *configured]))) == addresses(others)


async def test_a_list_that_was_set_replaces_the_omitted_servers_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_mode, "KEEP_TIME", 0.0)
    async with pool_of(3) as servers:
        mode = await client_of(servers[0])
        cut(servers[:1], servers[1:2])
        assert await refreshed(mode) == addresses(servers[::2])
        cut(servers[:1], servers[2:])
        await mode.set_servers([servers[0].address])
        assert await refreshed(mode) == [servers[0].address]
        await mode.set_servers(addresses(servers))
        mode.servers.sort()
        assert await refreshed(mode) == addresses(servers[1:])


async def test_a_client_is_ready_while_it_waits_for_omitted_servers(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("moot.agent.nomad_rpc.client.TIMEOUT", 3600.0)
    monkeypatch.setattr(client_mode, "OMITTED_TIMEOUT", 3600.0)
    async with serving_rpc("127.46.8.1") as live:
        with silent_servers(2) as silent:
            mode = client(*silent, live.address)
            nursery.start_soon(mode.refresh)
            await until(lambda: not mode.problem)
            assert mode.servers == [live.address]


async def test_a_list_that_is_set_while_omitted_servers_are_asked_stays() -> None:
    async with pool_of(3) as (lone, *others):
        mode = await client_of(lone)
        join(lone)
        join(*others)

        async def set_servers_and_connect(host: str, port: int) -> trio.SocketStream:
            if host != lone.rpc.address.host:
                await mode.set_servers([lone.address])
            return await open_tcp_stream(host, port)

        with patch("trio.open_tcp_stream", set_servers_and_connect):
            assert await refreshed(mode) == [lone.address]


async def test_servers_with_access_control_are_not_compared() -> None:
    async with pool_of(3) as (lone, *others):
        for protected in (others, [lone]):
            join(lone, *others)
            mode = await client_of(lone)
            cut([lone], others)
            join(lone)
            for server in (lone, *others):
                server.backend.api = ApiSettings(token="s3cret" if server in protected else "")
            assert await refreshed(mode) == [lone.address]


@pytest.mark.parametrize("status", [MemberStatus.LEAVING, MemberStatus.LEFT])
async def test_a_client_does_not_follow_a_server_that_has_left_for_a_larger_pool(status: MemberStatus) -> None:
    async with pool_of(4) as (moved, stayed, *strangers):
        join(moved, stayed)
        mode = await client_of(moved)
        stayed.backend.fake.set_status("s1.global", status)
        tags = server_tags(port=str(stayed.rpc.address.port))
        stayed.backend.fake.table.append(fake_member("old-name.global", "127.46.8.2", tags, MemberStatus.LEFT))
        join(moved, *strangers)
        assert await refreshed(mode) == [stayed.address]

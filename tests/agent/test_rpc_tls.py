"""Mutual TLS between agents on the RPC port, with the contexts of a `tls` block."""

from pathlib import Path

import pytest
import trio

from moot.agent.config import Tls
from moot.agent.config.tls import TlsContexts, build_contexts
from moot.agent.nomad_rpc import NomadRpcClient, NoResponse
from tests.support.certificates import DAY, NOW, Authority, Pair
from tests.support.nomad import Server, serving_rpc

HOST = "127.41.4.1"


def contexts(authority: Authority, pair: Pair, *, verify: bool = False) -> TlsContexts:
    settings = Tls(
        rpc=True,
        ca_file=authority.ca_file,
        cert_file=pair.cert_file,
        key_file=pair.key_file,
        verify_server_hostname=verify,
    )
    return build_contexts(settings)


async def ping(server: Server, tls: TlsContexts | None, region: str = "global") -> None:
    client = NomadRpcClient(region, is_server=False)
    client.tls = None if tls is None else tls.rpc_client
    with trio.fail_after(30):
        await client.call(server.address, "Status.Ping", dict)


async def test_only_agents_with_a_certificate_of_the_same_authority_reach_each_other(tmp_path: Path) -> None:
    authority, stranger = Authority(tmp_path), Authority(tmp_path, "stranger")
    expired = contexts(authority, authority.issue("expired", life=(NOW - 9 * DAY, NOW - DAY)))
    foreign = contexts(stranger, stranger.issue("foreign"))
    async with serving_rpc(HOST) as server:
        server.rpc.tls = contexts(authority, authority.issue("server")).rpc_server
        await ping(server, contexts(authority, authority.issue("member")))
        for tls in (None, expired, foreign):
            with pytest.raises(NoResponse):
                await ping(server, tls)
        server.rpc.tls_optional = True
        await ping(server, None)


async def test_the_certificate_must_name_the_region_when_that_is_verified(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    member = authority.issue("member")
    loose, strict = (contexts(authority, member, verify=verify) for verify in (False, True))
    async with serving_rpc(HOST) as server:
        server.rpc.tls = contexts(authority, authority.issue("server", names=["server.global.nomad"])).rpc_server
        await ping(server, strict)
        await ping(server, loose, "eu")
        with pytest.raises(NoResponse, match="certificate verify failed"):
            await ping(server, strict, "eu")

"""The `tls` block: its settings, errors in its files, warnings about certificates, and mutual TLS on the RPC port."""

import ssl
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio
from cryptography.x509.oid import ExtendedKeyUsageOID

from moot.agent.config import tls
from moot.agent.config.settings import Tls
from moot.agent.config.tls import TlsContexts, build_contexts
from moot.agent.nomad_rpc.client import NomadRpcClient, NoResponse
from moot.common.errors import ConfigError
from tests.http.servers import Server, serving_rpc
from tests.support.certificates import DAY, NOW, Authority, Pair

EC_KEY = b"\x2a\x86\x48\xce\x3d\x02\x01"
"""The kind of a public key, as it stands in a certificate."""


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def both(authority: Authority, pair: Pair, **more: Any) -> Tls:
    """TLS for HTTP and RPC."""
    return only_http(pair, rpc=True, ca_file=Path(authority.ca_file), **more)


def only_http(pair: Pair, **more: Any) -> Tls:
    return Tls(http=True, cert_file=Path(pair.cert_file), key_file=Path(pair.key_file), **more)


def refused(settings: Tls) -> str:
    with pytest.raises(ConfigError) as caught:
        build_contexts(settings)
    return str(caught.value)


def warnings(settings: Tls, **about: Any) -> str:
    return "\n".join(build_contexts(settings, **about).warnings)


def test_files_are_not_read_while_tls_is_off() -> None:
    assert build_contexts(Tls(cert_file=Path("nowhere"), key_file=Path("nowhere"))) == TlsContexts()


@pytest.mark.parametrize("strict", [False, True])
def test_rpc_always_verifies_the_other_side_and_http_only_if_configured(authority: Authority, strict: bool) -> None:
    settings = both(authority, authority.issue("one"), verify_https_client=strict, verify_server_hostname=strict)
    contexts = build_contexts(settings)
    assert contexts.http is not None
    assert contexts.rpc_server is not None
    assert contexts.rpc_client is not None
    assert contexts.http.verify_mode is (ssl.CERT_REQUIRED if strict else ssl.CERT_NONE)
    assert contexts.rpc_server.verify_mode is contexts.rpc_client.verify_mode is ssl.CERT_REQUIRED
    assert contexts.rpc_client.check_hostname is strict
    assert build_contexts(replace(settings, http=False, verify_https_client=False)).http is None


def test_old_versions_of_tls_renegotiation_and_tickets_are_off(authority: Authority) -> None:
    pair = authority.issue("one")
    for settings, version in (
        (only_http(pair), ssl.TLSVersion.TLSv1_2),
        (only_http(pair, tls_min_version="tls13"), ssl.TLSVersion.TLSv1_3),
    ):
        context = build_contexts(settings).http
        assert context is not None
        assert (context.minimum_version, context.num_tickets) == (version, 0)
        assert context.options & ssl.OP_NO_RENEGOTIATION
        assert context.options & ssl.OP_NO_TICKET


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"cert_file": "a"}, "tls.cert_file needs tls.key_file"),
        ({"key_file": "a"}, "tls.key_file needs tls.cert_file"),
        ({"http": True}, "tls.http needs tls.cert_file and tls.key_file"),
        ({"rpc": True, "cert_file": "a", "key_file": "b"}, "tls.rpc needs tls.ca_file"),
        ({"verify_https_client": True}, "tls.verify_https_client needs tls.ca_file"),
    ],
)
def test_settings_that_need_others_are_refused_without_them(wrong: dict[str, Any], message: str) -> None:
    assert refused(Tls(**wrong)) == message


def test_errors_name_the_key_and_the_file(authority: Authority, tmp_path: Path) -> None:
    one, two = authority.issue("one"), authority.issue("two")
    sealed = authority.issue("sealed", passphrase=b"open sesame")
    gone, junk = str(tmp_path / "gone.pem"), str(tmp_path / "junk.pem")
    Path(junk).write_text("no certificate")
    for cert, key, wrong, message in (
        (gone, one.key_file, "cert", ": no such file or directory"),
        (one.cert_file, str(tmp_path), "key", ": is a directory"),
        (junk, one.key_file, "cert", " contains no certificate in PEM format"),
        (one.cert_file, junk, "key", " contains no private key in PEM format"),
        (one.cert_file, two.key_file, "key", f" is not the key of the certificate in {one.cert_file}"),
        (sealed.cert_file, sealed.key_file, "key", " must not be protected by a passphrase"),
    ):
        path = cert if wrong == "cert" else key
        assert refused(only_http(Pair(cert, key))) == f"tls.{wrong}_file: {path}{message}"
    settings = replace(both(authority, one), ca_file=Path(gone))
    assert refused(settings) == f"tls.ca_file: {gone}: no such file or directory"


@pytest.mark.parametrize("key", ["ca_file", "cert_file"])
def test_a_file_that_is_half_written_is_refused_wherever_it_ends(authority: Authority, key: str) -> None:
    settings = both(authority, authority.issue("one", chain=[authority]))
    path = Path(getattr(settings, key))
    whole = Path(authority.ca_file).read_bytes()
    first = path.read_bytes().removesuffix(whole) if key == "cert_file" else whole
    for length in range(30, len(whole) - 30, 50):
        path.write_bytes(first + whole[:length])
        assert refused(settings) == f"tls.{key}: {path} contains a damaged or incomplete certificate"


def test_a_file_that_disappears_while_it_is_read_is_refused(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_last(key: str, path: Path) -> bytes:
        data = path.read_bytes()
        if key == "key_file":
            path.unlink()
        return data

    monkeypatch.setattr(tls, "_read", read_last)
    assert refused(only_http(authority.issue("one"))) == (
        "tls: no such file or directory; the files may have changed while being read"
    )


def altered(path: str, old: bytes, new: bytes) -> None:
    """Change bytes of a certificate in its file."""
    der = ssl.PEM_cert_to_DER_cert(Path(path).read_text())
    assert old in der
    Path(path).write_text(ssl.DER_cert_to_PEM_cert(der.replace(old, new)))


def test_certificates_of_an_unknown_kind_are_refused_or_sign_nothing(authority: Authority) -> None:
    pair = authority.issue("one")
    altered(authority.ca_file, EC_KEY, EC_KEY[:-1] + b"\x09")
    assert f"other agents will refuse the certificate in {pair.cert_file}: " in warnings(both(authority, pair))
    altered(pair.cert_file, b"\xa0\x03\x02\x01\x02", b"\xa0\x03\x02\x01\x09")
    assert refused(only_http(pair)) == f"tls.cert_file: {pair.cert_file} contains no certificate in PEM format"


# ---- warnings


@pytest.mark.parametrize(
    ("begin", "end", "message"),
    [
        (-1, 300, ""),
        (-1, 2, ""),  # is renewed every few days
        (-9, -1, "expired on 20"),
        (1, 99, "is not valid before 20"),
        (-300, 29, "expires on 20"),
        (-4, 0.9, "expires on 20"),
    ],
)
def test_certificates_that_are_not_valid_now_or_soon_give_a_warning(
    authority: Authority, begin: float, end: float, message: str
) -> None:
    pair = authority.issue("one", life=(NOW + begin * DAY, NOW + end * DAY))
    warning = warnings(only_http(pair))
    assert warning.startswith(f"tls: a certificate in {pair.cert_file} {message}") if message else not warning


def test_a_key_that_others_can_read_gives_a_warning(authority: Authority) -> None:
    pair = authority.issue("one")
    Path(pair.key_file).chmod(0o640)
    assert warnings(only_http(pair)) == f"tls.key_file: {pair.key_file} is readable by other users"


def test_certificates_that_other_agents_refuse_give_a_warning(authority: Authority, tmp_path: Path) -> None:
    stranger = Authority(tmp_path, "stranger").issue("one")
    assert "unable to get local issuer certificate" in warnings(both(authority, stranger))
    server_only = authority.issue("two", usages=[ExtendedKeyUsageOID.SERVER_AUTH])
    assert "certificate purpose" in warnings(both(authority, server_only))
    pair = authority.issue("three", names=["server.europe.nomad"])
    settings = both(authority, pair, verify_server_hostname=True)
    assert "not valid for 'server.asia.nomad'" in warnings(settings, region="asia")
    web = both(authority, authority.issue("four", names=["www.example.test"]), verify_server_hostname=True)
    assert "client.asia.nomad" in warnings(web, region="asia", is_server=False)
    assert warnings(settings, region="europe") == warnings(settings, region="asia", is_server=False) == ""


def test_a_chain_must_lead_to_the_authority(authority: Authority, tmp_path: Path) -> None:
    between = Authority(tmp_path, "between", issuer=authority)
    assert warnings(both(authority, between.issue("one", chain=[between]))) == ""
    pair = between.issue("two")
    assert "unable to get local issuer certificate" in warnings(both(authority, pair))
    assert warnings(both(between, pair)) == ""


# ---- mutual TLS on the RPC port

HOST = "127.41.4.1"


async def ping(server: Server, tls: TlsContexts | None, region: str = "global") -> None:
    client = NomadRpcClient(region, is_server=False)
    client.tls = None if tls is None else tls.rpc_client
    with trio.fail_after(30):
        await client.call(server.address, "Status.Ping", dict)


async def test_only_agents_with_a_certificate_of_the_same_authority_reach_each_other(tmp_path: Path) -> None:
    authority, stranger = Authority(tmp_path), Authority(tmp_path, "stranger")
    expired = authority.contexts(authority.issue("expired", life=(NOW - 9 * DAY, NOW - DAY)))
    foreign = stranger.contexts(stranger.issue("foreign"))
    async with serving_rpc(HOST) as server:
        server.rpc.tls = authority.contexts(authority.issue("server")).rpc_server
        await ping(server, authority.contexts(authority.issue("member")))
        for contexts in (None, expired, foreign):
            with pytest.raises(NoResponse):
                await ping(server, contexts)
        server.rpc.tls_optional = True
        await ping(server, None)


async def test_the_certificate_must_name_the_region_when_that_is_verified(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    member = authority.issue("member")
    loose, strict = (authority.contexts(member, verify_server_hostname=verify) for verify in (False, True))
    async with serving_rpc(HOST) as server:
        server.rpc.tls = authority.contexts(authority.issue("server", names=["server.global.nomad"])).rpc_server
        await ping(server, strict)
        await ping(server, loose, "eu")
        with pytest.raises(NoResponse, match="certificate verify failed"):
            await ping(server, strict, "eu")


@pytest.mark.parametrize(
    ("common_name", "name", "is_admitted"),
    [
        *(("a", name, True) for name in ("server.global.nomad", "server.eu.1.nomad", "*.eu.nomad")),
        ("a", "client.global.nomad", True),
        ("client.global.nomad", "www.example.test", True),
        *(("a", name, False) for name in ("www.example.test", "client.eu.nomad", "cli.global.nomad", "server.nomad")),
        ("a", "server.global.nomad.example.test", False),
    ],
)
async def test_only_servers_and_the_regions_clients_are_admitted_when_names_are_verified(
    tmp_path: Path, common_name: str, name: str, is_admitted: bool
) -> None:
    authority = Authority(tmp_path)
    caller = authority.contexts(authority.issue(common_name, names=[name]))
    async with serving_rpc(HOST) as server:
        server.rpc.tls = authority.contexts(authority.issue("server")).rpc_server
        await ping(server, caller)
        server.rpc.verifies_names = True
        with nullcontext() if is_admitted else pytest.raises(NoResponse):
            await ping(server, caller)

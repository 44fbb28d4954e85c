"""Protection from web pages of other sites."""

import pytest

from moot.gossip.errors import ConfigError
from moot.http.hosts import check_host, check_origin, host_pattern, own_names
from moot.http.messages import HttpError, Request

LOCAL = "127.0.0.1:4646 10.1.2.3 [::1]:4646 [fe80::1] localhost:4646 LOCALHOST. x.localhost:4646"
LISTED = "web-1:4646 Web-1.Example:4646 a.b.wide.example a.wide.example."
OTHERS = (
    "wide.example evil.example:4646 web-1.evil.example 127.0.0.1.evil.example 2130706433 [ .. :4646"
    " localhost.evil.example x@127.0.0.1 127.0.0.1@evil.example evil.example/127.0.0.1"
)


def accepts(host: str, *patterns: str, secure: bool = False) -> bool:
    try:
        check_host(Request("GET", "/", headers={"host": host}, secure=secure), patterns)
    except HttpError:
        return False
    return True


@pytest.mark.parametrize("host", [*LOCAL.split(), *LISTED.split(), ""])
def test_addresses_localhost_and_listed_names_are_accepted(host: str) -> None:
    assert accepts(host, "web-1", "web-1.example", "*.wide.example")


@pytest.mark.parametrize("host", OTHERS.split())
def test_other_names_are_accepted_only_over_tls_or_if_all_are(host: str) -> None:
    assert not accepts(host, "web-1", "*.wide.example")
    assert accepts(host, secure=True)
    assert accepts("anything.example", "*")


@pytest.mark.parametrize(
    "text", ["", "a b", "http://x", "x:80", "*.", "a.*", "**", "-a", "a..b", "x" * 64, "é", "a\n"]
)
def test_patterns_are_checked(text: str) -> None:
    with pytest.raises(ConfigError, match="is not a host name"):
        host_pattern(text)


def test_names_of_a_node_count_if_they_can_be_host_names() -> None:
    names = ["Web-1", "web-1.global", "büro", "a b", "", "*", "*.example", "ends."]
    assert own_names(names) == {"web-1", "web-1.global", "ends"}


@pytest.mark.parametrize(
    ("host", "origin", "site", "accepted"),
    [
        ("127.0.0.1:4646", "", "none", "plain tls"),
        ("127.0.0.1:4646", "http://127.0.0.1:4646", "none", "plain"),
        ("localhost:4646", "http://localhost:4646", "same-origin", "plain"),
        ("[::1]:4646", "http://[::1]:4646", "none", "plain"),
        ("127.0.0.1:4646", "http://evil.example", "none", ""),
        ("127.0.0.1:4646", "http://127.0.0.1:8000", "none", ""),
        ("127.0.0.1:4646", "null", "none", ""),
        ("127.0.0.1:4646", "", "cross-site", ""),
        ("[", "http://[", "none", ""),
        ("a.example:4646", "http://a.example:4646", "none", ""),
        ("a.example:4646", "https://a.example:4646", "same-origin", "tls"),
        ("a.example:4646", "https://a.example", "none", ""),
    ],
)
def test_only_pages_of_the_agent_itself_are_accepted(host: str, origin: str, site: str, accepted: str) -> None:
    headers = {"host": host, "sec-fetch-site": site, "origin": origin}
    for name in ("plain", "tls"):
        try:
            check_origin(Request("PUT", "/", headers=headers, secure=name == "tls"))
        except HttpError:
            assert name not in accepted
        else:
            assert name in accepted

"""HCL 1, as Nomad reads it."""

from pathlib import Path

import pytest

from moot.agent.config.hcl import parse
from moot.agent.config.loading import load
from moot.common.errors import ConfigError


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (r'"{{ GetInterfaceIP \"lo\" }}"', '{{ GetInterfaceIP "lo" }}'),
        ('"{{ GetInterfaceIP `lo` }}"', "{{ GetInterfaceIP `lo` }}"),
        (r'"ä\t\\n\u00e4\101 // # $${a}"', "ä\t\\näA // # ${a}"),
        ('<<END\r\n "a\\n"\r\nENDS\r\nEND', ' "a\\n"\nENDS'),
        ("<<-END\n   a\n  b\n  END", " a\nb"),
        ("[0x10, 010, -1, 1.5e1, /* a\nb */ true, [],]", [16, 8, -1, 15.0, True, []]),
    ],
)
def test_literals(text: str, value: object) -> None:
    assert parse(f"key = {text}\n") == {"key": value}


def test_keys_and_blocks_can_have_quotes_and_commas(tmp_path: Path) -> None:
    (tmp_path / "a.hcl").write_text("""
        "region" = "eu", "ports" { "http" = 1, rpc = 2 serf = 3 }
        "server" = { "server_join" { "retry_join" = ["a"] } }
        moot "tags" { "a.b/c d" = "1", e.f-g = "2" }
        client { options { "docker.volumes.enabled" = true } }
        vault { default_identity { extra_claims { id = "${job.region}:${lower("A")}" } } }
    """)
    config = load([tmp_path])
    assert (config.region, config.ports.http, config.ports.serf, config.server.retry_join) == ("eu", 1, 3, ["a"])
    assert config.moot.tags == {"a.b/c d": "1", "e.f-g": "2"}
    assert config.notices == ["ignored settings: client.options, vault"]


def test_a_dotted_key_is_not_silently_ignored(tmp_path: Path) -> None:
    (tmp_path / "a.hcl").write_text('"moot.token" = "a"')
    with pytest.raises(ConfigError, match=r"unknown setting moot.token \(write blocks instead of dots\)"):
        load([tmp_path])


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('a = "secret\nb = 1', "line 1, column 5: the string has no closing quote"),
        ('a = "' + "${}${" * 10_000, "the string has no closing quote"),
        ("a = <<END\nsecret\n", "the heredoc has no line with its closing marker"),
        ("/* secret", "the comment has no closing"),
        *((f"a = {value}", "put strings in double quotes") for value in ("secret", "'secret'", "10.0.0.1", "5s")),
        ("a { b = }", "line 1, column 9: a value is missing"),
        ('a = ["secret" "b"]', "a comma or a closing ] is missing"),
        ('a "secret"\nb = 1', "a key must be followed by = VALUE"),
        ("a { b = 1", "a closing } is missing"),
        ("a = 1\n}", "line 2, column 1: this } closes no block"),
        ("{ a = 1 }", "a key is missing"),
        ("a = " + "[" * 5000 + "]" * 5000, "nested too deeply"),
        ("a " * 5000 + "{}", "nested too deeply"),
    ],
    ids=lambda value: value[:20],
)
def test_a_syntax_error_names_its_cause_and_quotes_nothing(text: str, cause: str) -> None:
    with pytest.raises(ValueError, match=cause) as caught:
        parse(text)
    assert "secret" not in str(caught.value)

"""`moot members`: what its filters and columns make of a member's tags."""

from collections.abc import Iterator
from unittest.mock import patch

import pytest

from moot.http.client.inspection import MemberList
from moot.http.client.nomad import Member
from tests.cli.commands import moot

ADDRESS = "http://192.0.2.1:4646"
TAGS = {
    "db.east": {"role": "client", "region": "east", "rack": "7"},
    "web": {"role": "nomad", "rack": "7a"},
}
"""The members of a serf pool, with tags that their user has chosen."""


@pytest.fixture(autouse=True)
def serf_pool() -> Iterator[None]:
    members = [Member(Name=name, Addr="192.0.2.1", Port=1, Status="alive", Tags=tags) for name, tags in TAGS.items()]
    with patch("moot.cli.pool.members._ask", return_value=(MemberList("web", "global", "dc1", members), ADDRESS)):
        yield


def names(*options: str) -> list[str]:
    done = moot("members", *options)
    assert done.returncode == 0, done
    return [row.split()[0] for row in done.stdout.splitlines()[1:]]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (["--tag", "rack=[[:digit:]]+"], ["db.east"]),
        (["--tag", "rack=7|7a"], ["db.east", "web"]),
        (["--tag", "region="], ["web"]),
        (["--name", r"\Qdb.east"], ["db.east"]),
        (["--status", r"\pL+"], ["db.east", "web"]),
    ],
)
def test_filters_have_the_syntax_of_queries(options: list[str], expected: list[str]) -> None:
    assert names(*options) == expected


@pytest.mark.parametrize("option", ["--name", "--status", "--tag"])
def test_a_filter_that_a_query_would_refuse_is_refused(option: str) -> None:
    done = moot("members", option, "rack=(?!7)")
    assert done.returncode == 2
    assert "is not a regular expression" in done.stderr


def test_a_users_tag_region_does_not_shorten_a_name() -> None:
    assert names("--name", "db") == []


def test_a_users_roles_do_not_hide_the_other_tags() -> None:
    assert "rack=7a" in moot("members").stdout

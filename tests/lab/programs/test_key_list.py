"""`key list` says which members have each key, and reveals none."""

from base64 import b64encode

import pytest

from moot.lab.interpreter.key_listing import key_listing
from moot.lab.language.errors import ClusterError
from moot.lab.language.keys import check_confirmed, key_alias, key_of
from moot.testing import BlockingCluster, SimulatedCluster
from tests.cli.commands import moot
from tests.conftest import require_tool

SECRET = b64encode(bytes(32)).decode()


def test_a_listing_shows_differences() -> None:
    old, secret = key_of("old"), key_of(SECRET)
    assert key_listing({"a": [old, secret], "b": [secret, old], "c": [old]}, ["old", SECRET]).splitlines() == [
        "old: primary on a, c; installed on b",
        f"{key_alias(SECRET)}: primary on b; installed on a; missing on c",
    ]


def test_the_simulator_lists_the_running_members() -> None:
    with SimulatedCluster(3, encrypt=True) as cluster:
        cluster.do("key install new")
        cluster.do("kill 3")
        cluster.until("3 failed")
        assert cluster.do("key list").result.splitlines()[1:] == ["new: installed on moot-1, moot-2"]


def test_a_paused_member_is_listed() -> None:
    with SimulatedCluster(3, encrypt=True) as cluster:
        cluster.do("pause 3")
        cluster.until("3 failed")
        cluster.do("key install new")
        assert "new: installed on moot-1, moot-2; missing on moot-3" in cluster.do("key list").result
        cluster.do("kill 3")


def test_a_request_that_is_not_confirmed_gives_each_members_reason() -> None:
    check_confirmed({}, [])
    with pytest.raises(ClusterError, match=r"^not confirmed by a, d: disk full; b: no answer; c: refused$"):
        check_confirmed({"d": "disk full", "c": "", "a": "disk full"}, ["b"])
    with SimulatedCluster(2, encrypt=True) as cluster, pytest.raises(ClusterError, match="not in the keyring"):
        cluster.do("key use new")


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder", "user_namespaces")
@pytest.mark.parametrize("program", ["moot", "serf", "nomad", "consul"])
def test_the_command_lists_the_latest_keys(program: str) -> None:
    if program != "moot":
        require_tool(program, f"HashiCorp's {program}")
    with BlockingCluster(2, program=program, encrypt=True) as cluster:
        for operation in ("key install new", f"key install {SECRET}", "key use new"):
            cluster.do(operation)
        first, *others = moot("chaos", "key", "list", "--name", cluster.cluster.name).stdout.splitlines()
        assert first == "new: primary on moot-1, moot-2"
        assert len(others) == 2
        assert f"{key_alias(SECRET)}: installed on moot-1, moot-2" in others
        assert SECRET not in "".join(cluster.history().dump())

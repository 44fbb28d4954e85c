"""`moot.member`, and the programs of docs/program.md, which run with another address to join."""

import signal
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import Any

import anyio
import pytest

import moot
from moot.gossip.errors import ConfigError, JoinRefused, NameTaken
from moot.testing import BlockingCluster
from tests.conftest import python_examples
from tests.support.processes import Net, Piped

EXAMPLES = python_examples("docs/program.md")
both_libraries = pytest.mark.parametrize("library", ["trio", "asyncio"])


def start(example: str, pool: BlockingCluster) -> Piped:
    program = example.replace('"127.77.0.1"', repr(pool.agents[0].gossip))
    return Piped(sys.executable, "-u", "-W", "error", "-c", program)


@pytest.mark.live
def test_the_programs_of_the_page_join_follow_and_leave(own_runtime_dir: Path) -> None:
    with BlockingCluster(1, pool="nomad") as pool, start(EXAMPLES[0], pool) as follower:
        assert follower.stdout.readline().startswith("api-1 alive {")
        outputs = []
        for example in EXAMPLES[1:]:
            with start(example, pool) as program:
                outputs.append(program.communicate(timeout=60))
        assert outputs[0] == ("the team is complete\n", "")
        assert outputs[1][1] == ""
        assert sorted(outputs[1][0].splitlines()) == ["api-3 answers 0.7", "event deploy v7"]
        assert "member-leave api-3\n" in follower.stdout
        assert follower.finish(signal.SIGINT)[1].endswith("\nKeyboardInterrupt\n")
        expected = {"moot-1": "alive", "api-1": "left", "api-2": "left", "api-3": "left"}
        pool.until(lambda views: views["moot-1"] == expected)


@pytest.mark.live
def test_the_example_of_the_readme_prints_changes(own_runtime_dir: Path) -> None:
    (body,) = python_examples("README.md")
    example = f"import asyncio, moot\nasync def main():\n{textwrap.indent(body, '    ')}asyncio.run(main())"
    with BlockingCluster(2, pool="nomad") as pool, start(example, pool) as program:
        pool.until(lambda views: all("api-1" in view for view in views.values()))
        pool.do("kill 2")
        assert "member-failed moot-2.global\n" in program.stdout


def enter(library: str, *args: Any, **options: Any) -> None:
    """Be a member until an error interrupts the block."""

    async def main() -> None:
        async with moot.member(*args, **options):
            await anyio.sleep(10)

    anyio.run(main, backend=library)


@pytest.mark.live
@both_libraries
def test_a_pool_that_refuses_the_member_raises_an_error(library: str, own_runtime_dir: Path) -> None:
    with BlockingCluster(1, pool="nomad") as nomad:
        address = nomad.agents[0].gossip
        with pytest.raises(JoinRefused, match='pool="nomad"'):
            enter(library, "api-1", join=[address])
        with pytest.raises(NameTaken):
            enter(library, "moot-1.global", join=[address], pool="nomad")
    with BlockingCluster(1, pool="serf", encrypt=True) as encrypted, pytest.raises(JoinRefused, match="check `keys`"):
        enter(library, "api-1", join=[encrypted.agents[0].gossip])


@pytest.mark.live
@both_libraries
def test_joins_are_retried_until_another_member_answers(library: str, caplog: pytest.LogCaptureFixture) -> None:
    host = Net().host()

    async def main() -> None:
        async with moot.member("late", join=[host]) as late:
            assert [member.name for member in late.members()] == ["late"]
            async with moot.member("first", bind=host, port=7946):
                async for event in late.events():
                    if event.member.name == "first":
                        break

    anyio.run(main, backend=library)
    assert "connection refused" in caplog.text


@both_libraries
@pytest.mark.parametrize(
    ("options", "error", "named"),
    [
        ({"join": "10.0.0.1"}, TypeError, "join must be a list"),
        ({"join": ["10.0.0.1:http"]}, ConfigError, "join: '10.0.0.1:http'"),
        ({"tags": {"weight": 1}}, TypeError, r"tags\['weight'\] must be str, not int"),
        ({"join": iter(["x"])}, TypeError, "join must be a list"),
        ({"keys": b"x" * 16}, TypeError, "keys must be a list of bytes"),
        ({"bind": 5}, TypeError, "bind must be str"),
        ({"port": 70_000}, ConfigError, "port must be from 0 to 65535"),
        ({"pool": "consul"}, ConfigError, "pool must be"),
        ({"tags": {"role": "nomad"}}, ConfigError, "role=nomad is not allowed in a serf pool"),
        ({"bind": "127.0.0.1", "join": ["192.0.2.1"]}, JoinRefused, "advertises the loopback address"),
    ],
)
def test_wrong_arguments_are_named(library: str, options: dict[str, Any], error: type[Exception], named: str) -> None:
    with pytest.raises(error, match=named):
        enter(library, "api-1", **options)


def test_importing_moot_does_not_load_trio() -> None:
    code = "import moot, sys; assert 'trio' not in sys.modules; moot.member; assert 'trio' in sys.modules"
    subprocess.run([sys.executable, "-c", code], check=True)

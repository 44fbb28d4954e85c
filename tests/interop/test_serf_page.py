"""docs/guides/serf.md: running agents are replaced as the page says, and no option or key of Serf is missing."""

import json
import re
import shlex
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.interop.pools import view_of
from tests.support.agents import KEY
from tests.support.processes import MOOT, Child, Net, start, until

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.peer]
PAGE = (Path(__file__).parents[2] / "docs" / "guides" / "serf.md").read_text()


def test_all_options_and_keys_of_serf_are_on_the_page(serf_binary: str) -> None:
    done = subprocess.run([serf_binary, "agent", "-help"], capture_output=True, text=True, check=False)
    options = re.findall(r"^  (-[a-z-]+)", done.stderr, re.MULTILINE)
    keys = re.findall(rb'mapstructure:"([a-z_]+)"', Path(serf_binary).read_bytes())
    assert len(options) > 20
    assert len(keys) > 30
    named = set(re.findall(r"`(-?[a-z][a-z_-]+)(?:=IP:PORT)?`", PAGE))
    assert {*options, *(key.decode() for key in keys)} - named == set()


def test_an_agent_is_replaced_and_comes_back_as_the_page_says(serf_binary: str, tmp_path: Path) -> None:
    net = Net()
    own, other = net.host(), net.host()
    (serf,) = re.findall(r"^\$ (serf agent .*)", PAGE, re.MULTILINE)
    (moot,) = re.findall(r"^\$ (moot agent --pool serf --node web1(?:.*\\\n)*.*)", PAGE, re.MULTILINE)

    def run(command: str, host: str = own, seed: str = other, name: str = "web1") -> Child:
        folder = tmp_path / name
        folder.mkdir(exist_ok=True)
        keyring = folder / "keyring"
        if not keyring.exists():
            keyring.write_text(json.dumps([KEY]))
            keyring.chmod(0o600)
        places = {"10.0.0.11": host, "10.0.0.12": seed, "127.0.0.1": host, "/var/lib/serf": str(folder), "web1": name}
        for place, actual in places.items():
            command = command.replace(place, actual)
        program, *arguments = shlex.split(command.replace("\\\n", " "))
        argv = [*MOOT, *arguments] if program == "moot" else [program, *arguments]
        return start(argv, tmp_path / f"{name}.log")

    def await_status(status: str) -> None:
        everywhere = (own, other) if status == "alive" else (other,)
        wanted = {"web1": status, "web2": "alive"}
        until(lambda: all(view_of(host) == wanted for host in everywhere), f"web1 is {status}")

    serf += " -rpc-addr=127.0.0.1:7373"
    with ExitStack() as stack:
        peer = run(serf, other, own, "web2")
        stack.callback(peer.wait)
        stack.callback(peer.kill)
        for command in (serf, moot, serf):
            agent = run(command)
            stack.callback(agent.kill)
            await_status("alive")
            subprocess.run([serf_binary, "leave", f"-rpc-addr={own}:7373"], check=True, stdout=subprocess.DEVNULL)
            agent.wait()
            await_status("left")

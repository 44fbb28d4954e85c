"""Mixed pools beyond the matrix: HTTP, moot's commands, mismatched keys, and known weaknesses."""

import base64
import dataclasses
import json
import socket
from collections.abc import Mapping
from functools import partial

import pytest
import trio
from msgspec.structs import replace

from moot.gossip.address import Address
from moot.gossip.config import LAN, WAN, WireConfig
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.serf import SerfPushPull
from moot.gossip.messages.swim import Alive, PushPull
from moot.gossip.serf.members import encode_tags
from moot.gossip.swim.push_pull import REGOSSIP_MAX
from moot.gossip.wire.codec import encode
from moot.gossip.wire.keyring import key_id
from moot.gossip.wire.stream import StreamReader, frame
from tests.cli.commands import ask, moot
from tests.interop.pools import SerfAgent, SerfPool
from tests.support.pool import open_pool, settings_of
from tests.support.pool import until as until_async
from tests.support.processes import GOSSIP_PORT, TIMEOUT, until, within

pytestmark = [pytest.mark.live, pytest.mark.peer]

OLD, NEW = (base64.b64encode(bytes(range(start, start + 32))).decode() for start in (7, 107))
NEW_ID = key_id(base64.b64decode(NEW))


def start_joined(pool: SerfPool, names: str, *options: str) -> list[SerfAgent]:
    """Start and join agents. Those whose names begin with `s` are real serf agents."""
    agents = [pool.start("serf" if name[0] == "s" else "moot", name, *options) for name in names.split()]
    pool.join_all()
    return agents


def test_http_lists_real_agents_and_explains_why_a_member_stays_or_fails(pool: SerfPool) -> None:
    moot_agent, _, serf_agent, lost = start_joined(pool, "m0 m1 s0 s1", "-tag=rack=7")
    versions = ("ProtocolMin", "ProtocolMax", "ProtocolCur", "DelegateMin", "DelegateMax", "DelegateCur")
    for member in moot_agent.api.members()["Members"]:
        assert f"{member['Addr']}:{member['Port']}" == pool.agents[member["Name"]].address
        assert (member["Status"], member["Tags"]) == ("alive", {"rack": "7"})
        assert tuple(member.get(key) for key in versions) == (1, 5, 2, 2, 5, 5)
    until(lambda: moot("why", "--address", moot_agent.api.url).returncode == 0, "all answer")

    def serf_stays() -> bool:
        (result,) = moot_agent.api.force_leave_each(["s0"]).results
        return (result.before, result.after, result.done) == ("alive", "alive", False)

    until(serf_stays, "s0 refutes")  # gossip can miss a member, with the intent or with its refutation

    def is_refuted() -> bool:
        serf_agent.output("force-leave", "m1")
        # an immediate retry could get the Lamport time of the refutation, and serf would list m1 as leaving forever
        return within(5, lambda: serf_agent.view().get("m1") == "alive")

    until(is_refuted, "m1 refutes")
    lost.kill()
    pool.wait_for_view(pool.all_alive | {"s1": "failed"})
    for address in (moot_agent.api.url, serf_agent.rpc):
        done = moot("why", "--json", "--address", address)
        assert "failed" in [finding["situation"] for finding in json.loads(done.stdout)["problems"]]


def test_why_says_how_to_pass_the_rpc_key_of_a_real_agent(pool: SerfPool) -> None:
    config = pool.folder / "serf.json"
    config.write_text(json.dumps({"rpc_auth": "secret"}))
    agent = pool.start("serf", "s", f"-config-file={config}")
    assert "set SERF_RPC_AUTH" in moot("why", "--address", agent.rpc, SERF_RPC_AUTH="wrong").stderr
    assert moot("why", "--address", agent.rpc, SERF_RPC_AUTH="secret").stdout.startswith("s sees 1 member")


@pytest.mark.slow
def test_serf_learns_from_moot_of_a_crash_that_the_host_confirms(pool: SerfPool) -> None:
    start_joined(pool, "m0 m1 m2")
    (serf,) = start_joined(pool, "s", "-profile=wan")  # serf alone would need more than half a minute
    pool.agents["m2"].kill()
    pool.wait_for_view(pool.all_alive | {"m2": "failed"})
    assert any("member has crashed, its port is closed: name=m2" in agent.log_text() for agent in pool.running)
    assert "Marking m2 as failed" not in serf.log_text()


@pytest.mark.slow
def test_a_name_that_is_too_long_for_moot_does_not_hide_the_state_of_a_real_agent(pool: SerfPool) -> None:
    serf_agent = pool.start("serf", "s")
    at = (serf_agent.host, GOSSIP_PORT)
    long = Member("x" * 1100, Address(bytes((127, 0, 0, 9)), GOSSIP_PORT), 1, SwimStatus.ALIVE)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as packets:
        packets.sendto(encode(Alive(long)), at)
    until(lambda: long.name in serf_agent.view(), "serf lists it")
    reader = StreamReader(WireConfig(), None, expect_label=False)
    with socket.create_connection(at, timeout=10) as stream:
        stream.sendall(frame(PushPull(False, (), None), WireConfig(), None, dialer=True))
        while (reply := reader.feed(stream.recv(65_536))) is None:
            continue
    assert isinstance(reply, PushPull)
    assert [member.name for member in reply.members] == ["s"]
    assert isinstance(reply.state, SerfPushPull)
    assert list(reply.state.status_ltimes) == ["s"]


@pytest.mark.slow
async def test_a_large_mixed_pool_agrees_after_all_have_joined_at_once(pool: SerfPool) -> None:
    names = [f"m{number}" for number in range(REGOSSIP_MAX + 4)]
    real = [pool.start("serf", name, "-profile=lan") for name in ("s0", "s1")]
    expected = dict.fromkeys((*names, "s0", "s1"), "alive")
    # All nodes share one event loop, which cannot keep up with a faster profile on a busy machine.
    async with open_pool(*(settings_of(name, swim=LAN) for name in names)) as nodes:
        seed = str(nodes["m0"].address)
        async with trio.open_nursery() as nursery:
            for name in names[1:]:
                nursery.start_soon(nodes[name].join, [seed])
            for agent in real:
                nursery.start_soon(trio.to_thread.run_sync, agent.output, "join", seed)

        def agree() -> bool:
            return all(agent.view() == expected for agent in real)

        await until_async(lambda: all(nodes.view(name) == expected for name in names), TIMEOUT)
        await trio.to_thread.run_sync(until, agree, "the serf agents agree")


async def test_a_real_agent_refutes_old_tags_that_have_its_current_incarnation(pool: SerfPool) -> None:
    serf_agent = pool.start("serf", "s", "-profile=wan", "-tag=version=new")
    async with open_pool(settings_of("m", swim=dataclasses.replace(WAN, extra_push_pulls_max=0))) as nodes:
        node = nodes["m"]
        await node.join([serf_agent.address])
        members = node.serf.swim.members
        current = members["s"]
        members.put(trio.current_time(), replace(current, meta=encode_tags({"version": "old"})))
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as packets:
            packets.sendto(encode(Alive(current)), (node.address.host, node.address.port))
        # With this profile, the first periodic push/pull comes after a minute.
        await until_async(lambda: members["s"].meta == current.meta, 30)


# ---- keys


@pytest.mark.slow
def test_keys_of_a_mixed_pool_are_rotated_when_no_member_lacks_the_new_one(pool: SerfPool) -> None:
    # The new key comes from files, because a late copy of an install query could reach the member that must lack it.
    # With the lan profile, serf retransmits twice as often and waits longer for responses.
    for kind, name, installed in (
        ("moot", "m0", [OLD, NEW]),
        ("moot", "m1", [OLD, NEW]),
        ("serf", "s0", [OLD, NEW]),
        ("serf", "s1", [OLD]),
    ):
        keyring = pool.folder / f"{name}.keyring"
        keyring.write_text(json.dumps(installed))
        pool.start(kind, name, "-profile=lan", f"-keyring-file={keyring}")
    pool.join_all()
    moot_agent, serf_agent = pool.agents["m0"], pool.agents["s0"]
    assert f"s1 lacks {NEW_ID}" in ask(moot_agent, "keys", "list")
    refused = ask(moot_agent, "keys", "use", NEW_ID, code=1)
    assert f"cannot use key {NEW_ID}, as it could cut off 1 of 4 members: s1 lacks {NEW_ID}\n" in refused
    assert f"install it first: moot keys install {NEW_ID}" in refused
    assert ask(moot_agent, "keys", "rotate", "--new", "-", stdin=NEW).count("seen on 4 members") == 3
    keys = serf_agent.output("keys", "-list")
    assert NEW in keys
    assert OLD not in keys
    pool.wait_for_view(pool.all_alive)


@pytest.mark.slow
def test_agents_with_other_keys_are_refused_with_a_reason(pool: SerfPool) -> None:
    moot_agent = pool.start("moot", "m", f"-encrypt={OLD}")
    plain, other = pool.start("serf", "p"), pool.start("serf", "o", f"-encrypt={NEW}")
    for peer, reason in (
        (plain, "Encryption is configured but remote state is not encrypted"),
        (other, "No installed keys could decrypt the message"),
    ):
        joined, error = moot_agent.api.join([peer.address])
        assert joined == 0
        assert reason in error
        assert peer.serf("join", moot_agent.address).returncode == 1


def all_see(pool: SerfPool, name: str) -> bool:
    return all(agent.view().get(name) == "alive" for agent in pool.running)


def restart(pool: SerfPool, names: str, settings: Mapping[str, object]) -> None:
    """Restart these moot agents one by one with new settings, and join each to the pool again."""
    file = pool.folder / "agent.json"
    file.write_text(json.dumps({"server": {"encrypt": OLD}, "moot": settings}))
    for name in names:
        agent = pool.agents[name]
        agent.leave()
        agent.options = ["-profile=local", f"-config={file}"]
        agent.start()
        agent.join(next(other for other in pool.running if other.kind == "moot" and other is not agent))
        until(partial(all_see, pool, name), "all see it")


def joins_seen(pool: SerfPool, observer: str, name: str) -> int:
    """How often an agent saw another one join; after a false failure there would be one more."""
    text = pool.agents[observer].log_text()
    return text.count(f"member joined: name={name} ") + text.count(f"EventMemberJoin: {name} ")


@pytest.mark.slow
def test_a_running_pool_gets_a_key_and_a_label_one_agent_at_a_time(pool: SerfPool) -> None:
    start_joined(pool, "a b c")
    lenient = {"label_verify_incoming": False, "encrypt_verify_incoming": False}
    for settings in (
        {**lenient, "encrypt_verify_outgoing": False},
        {**lenient, "label": "blue"},
        {"label": "blue"},
    ):
        restart(pool, "abc", settings)
        pool.wait_for_view(pool.all_alive)
    # one join at first, and one after each restart of either side
    assert {joins_seen(pool, observer, name) for observer in "abc" for name in "abc" if name != observer} == {7}
    joined, _ = pool.start("moot", "stranger").api.join([pool.agents["a"].address])
    assert joined == 0


@pytest.mark.slow
def test_a_mixed_pool_is_encrypted_while_its_serf_agents_are_stopped(pool: SerfPool) -> None:
    *_, serf_agent = start_joined(pool, "a b s")
    restart(pool, "ab", {"encrypt_verify_incoming": False, "encrypt_verify_outgoing": False})
    pool.wait_for_view(pool.all_alive)
    serf_agent.leave()
    restart(pool, "ab", {"encrypt_verify_incoming": False})
    serf_agent.options.append(f"-encrypt={OLD}")
    serf_agent.start()
    serf_agent.join(pool.agents["a"])
    pool.wait_for_view(pool.all_alive)
    restart(pool, "ab", {})
    pool.wait_for_view(pool.all_alive)
    assert [joins_seen(pool, *pair) for pair in ("ab", "ba", "sa", "sb")] == [7, 7, 4, 4]

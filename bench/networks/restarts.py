"""Cases in which members crash, restart, or return at another address."""

import math
from statistics import median

from bench.networks.trial import DETECTION_TIMEOUT, Trial, require_effect
from tests.support.networks.agents import Member
from tests.support.networks.hosts import Host

RETURN_TIMEOUT = 100.0


def crash(trial: Trial) -> None:
    """One of four members crashes."""
    *_, victim = trial.start_pool()
    trial.record("crash known, s", trial.time_crash(victim))


def crash_among_30(trial: Trial) -> None:
    """One of 30 members crashes, nine times; the time is the median."""
    members = trial.start_pool(lans=(1, 2) * 15)
    times = []
    for victim in members[-9:]:
        times.append(trial.time_crash(victim))
        trial.admit(trial.start(victim.host))
        trial.sleep(2)
    trial.record("crash known, s", median(times))


def restart_at_once(trial: Trial) -> None:
    """A member is killed and restarted at once, five times; any failure counts as false."""
    *_, member = trial.start_pool()
    for _ in range(5):
        trial.kill(member)
        member = trial.start(member.host)
        trial.admit(member)
        trial.sleep(5)


def pruned_name_same_host(trial: Trial) -> None:
    """A member crashes, is pruned, and starts again."""
    old = _member_with_history(trial)
    with trial.absence_of(old):
        trial.kill(old)
        _wait_for_status(trial, old, "failed")
        _prune(trial, old)
        _start_successor(trial, old, old.host)


def pruned_name_new_host(trial: Trial) -> None:
    """A member's host vanishes; the member is pruned, and starts on another host."""
    old = _member_with_history(trial)
    with trial.absence_of(old):
        _vanish(trial, old)
        _prune(trial, old)
        _start_successor(trial, old, trial.network.add_host(4, lan=2))


def left_name_new_host(trial: Trial) -> None:
    """A member leaves, and starts on another host."""
    old = _member_with_history(trial)
    trial.leave(old)
    _wait_for_status(trial, old, "left")
    _start_successor(trial, old, trial.network.add_host(4, lan=2))


def failed_name_new_host(trial: Trial) -> None:
    """A member's host vanishes; after its failure, the member starts on another host."""
    old = _member_with_history(trial)
    with trial.absence_of(old):
        _vanish(trial, old)
        _start_successor(trial, old, trial.network.add_host(4, lan=2))


def _member_with_history(trial: Trial) -> Member:
    """Start a pool, and return a member whose incarnation is higher than that of a new agent."""
    *_, member = trial.start_pool(lans=(1, 1, 2))
    with member.rpc() as rpc:
        for number in range(3):
            rpc.call("tags", Tags={"version": str(number)})
    return member


def _vanish(trial: Trial, member: Member) -> None:
    member.host.shell("ip link set eth0 down")
    trial.kill(member)
    _wait_for_status(trial, member, "failed")


def _wait_for_status(trial: Trial, member: Member, status: str) -> None:
    def has_status() -> bool:
        return all(peer.members()[member.name].status == status for peer in trial.members)

    require_effect(trial.time_until(has_status, DETECTION_TIMEOUT) < math.inf)


def _prune(trial: Trial, member: Member) -> None:
    with trial.members[0].rpc() as rpc:
        rpc.call("force-leave", Node=member.name, Prune=True)
    trial.sleep(2)
    require_effect(member.name not in trial.members[0].members())


def _start_successor(trial: Trial, old: Member, host: Host) -> None:
    """Start an agent with an old member's name, and record when the members list it as alive on its host."""
    new = trial.start(host, name=old.name)
    seconds = trial.time_until(
        lambda: all(peer.alive().get(new.name) == host.ip for peer in trial.members), RETURN_TIMEOUT
    )
    trial.record("alive again, s", seconds)
    if seconds < math.inf:
        trial.admit(new)


CASES = (
    pruned_name_same_host,
    pruned_name_new_host,
    left_name_new_host,
    failed_name_new_host,
    restart_at_once,
    crash,
    crash_among_30,
)

"""Cases with links that go down, carry packets only one way, or carry only small packets."""

from bench.networks.events import LATE_AFTER
from bench.networks.trial import Trial, require_effect, require_packets
from tests.support.networks.agents import Member
from tests.support.networks.hosts import AppliedRules, Rule
from tests.support.networks.network import gateway
from tests.support.processes import GOSSIP_PORT

RESTORE_ROUTE = f"ip route replace default via {gateway(2)}"
LINK_DOWN, LINK_UP = "ip link set eth0 down", f"ip link set eth0 up; {RESTORE_ROUTE}"


def link_down_2s(trial: Trial) -> None:
    """A member's link is down for 2 s."""
    *_, member = trial.start_pool()
    _outage(trial, member, 2, LINK_DOWN, LINK_UP)


def link_down_20s(trial: Trial) -> None:
    """A member's link is down for 20 s."""
    *_, member = trial.start_pool()
    with trial.absence_of(member):
        _outage(trial, member, 20, LINK_DOWN, LINK_UP)


def address_removed(trial: Trial) -> None:
    """A member's host loses its address for 15 s."""
    *_, member = trial.start_pool()
    address = f"{member.host.ip}/24 dev eth0"
    with trial.absence_of(member):
        _outage(trial, member, 15, f"ip address delete {address}", f"ip address add {address}; {RESTORE_ROUTE}")


def no_route(trial: Trial) -> None:
    """A member loses its default route for 15 s, and reaches only one peer."""
    *_, member = trial.start_pool()
    _outage(trial, member, 15, "ip route delete default", RESTORE_ROUTE)


def _outage(trial: Trial, member: Member, seconds: float, begin: str, end: str) -> None:
    """Run the script `begin` on a member's host, and `end` some seconds later."""
    member.host.shell(begin)
    require_effect(not member.host.can_connect(trial.members[0].host.ip, GOSSIP_PORT, timeout=1))
    trial.sleep(seconds)
    member.host.shell(end)
    trial.record_healing()


def one_way_udp_in(trial: Trial) -> None:
    """A member receives no UDP."""
    _join_without_udp(trial, "daddr")


def one_way_udp_out(trial: Trial) -> None:
    """A member's outgoing UDP is dropped."""
    _join_without_udp(trial, "saddr")


def _join_without_udp(trial: Trial, address_field: str) -> None:
    asker, *_ = trial.start_pool(lans=(1, 1, 1))
    host = trial.network.add_host(4, lan=2)
    dropped = trial.network.router.apply(Rule("forward", f"ip {address_field} {host.ip} meta l4proto udp", "drop"))
    trial.admit(trial.start(host))
    trial.sleep(20)
    require_packets(dropped)
    trial.record_acks(asker)


def mtu_576(trial: Trial) -> None:
    """The router has an MTU of 576 bytes and reports it, during a burst of 40 events."""
    trial.start_pool()
    router = trial.network.router
    router.shell(*(f"ip route change 10.9.{lan}.0/24 dev lan{lan} mtu 576" for lan in (1, 2)))
    _burst_of_events(trial, router.apply(Rule("output", "icmp type destination-unreachable icmp code frag-needed")))


def mtu_black_hole(trial: Trial) -> None:
    """The router silently drops UDP above 1,280 bytes, during a burst of 40 events."""
    trial.start_pool()
    _burst_of_events(
        trial, trial.network.router.apply(Rule("forward", "meta l4proto udp meta length > 1280", "drop"))
    )


def _burst_of_events(trial: Trial, too_large: AppliedRules) -> None:
    receiver = trial.members[-1]
    names = {trial.send_event(b"deploy version 1.2.3 to service web; " * 11) for _ in range(40)}
    trial.sleep(LATE_AFTER)
    trial.record("late, of the 40", len(names - receiver.events()))
    trial.require_effect_on_datagram(too_large, receiver.host)


CASES = (
    link_down_2s,
    link_down_20s,
    address_removed,
    no_route,
    one_way_udp_in,
    one_way_udp_out,
    mtu_576,
    mtu_black_hole,
)

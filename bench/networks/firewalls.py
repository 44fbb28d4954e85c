"""Cases with firewalls that reject or drop packets, and with forged refusals."""

import socket
import struct
from collections.abc import Sequence
from contextlib import ExitStack

from bench.networks.trial import Trial, require_effect, require_packets
from bench.peer.machine import cpu_seconds
from tests.support.agents import KEY
from tests.support.networks.agents import GOSSIP, Member
from tests.support.networks.hosts import Host, Rule
from tests.support.processes import GOSSIP_PORT

ENCRYPTED = f"-encrypt={KEY}"
GOSSIP_TCP, GOSSIP_UDP = f"tcp dport {GOSSIP_PORT}", f"udp dport {GOSSIP_PORT}"
RESET = "reject with tcp reset"


def reject_one_peer(trial: Trial) -> None:
    """A member rejects one peer for 20 s."""
    peer, asker, _, member = trial.start_pool()
    _reject_for(trial, 20, member, [Rule("input", f"ip saddr {peer.host.ip} {GOSSIP}", "reject")])
    trial.record_acks(asker)


def reject_one_peer_reset(trial: Trial) -> None:
    """A member of an encrypted pool rejects one peer for 20 s, with TCP resets."""
    peer, asker, _, member = trial.start_pool(ENCRYPTED)
    source = f"ip saddr {peer.host.ip}"
    rules = [Rule("input", f"{source} {GOSSIP_TCP}", RESET), Rule("input", f"{source} {GOSSIP_UDP}", "reject")]
    _reject_for(trial, 20, member, rules)
    trial.record_acks(asker)


def reject_subnet(trial: Trial) -> None:
    """A member rejects four of its five peers for 40 s."""
    *_, neighbour, member = trial.start_pool(lans=(1, 1, 1, 1, 2, 2))
    _reject_for(trial, 40, member, [Rule("input", f"ip saddr 10.9.1.0/24 {GOSSIP}", "reject")])
    trial.record_acks(neighbour)


def _reject_for(trial: Trial, seconds: float, member: Member, rules: Sequence[Rule]) -> None:
    """Apply rules on a member's host, and wait. The rules stay."""
    applied = member.host.apply(*rules)
    trial.sleep(seconds)
    require_packets(applied)


def reject_newcomer(trial: Trial) -> None:
    """A member rejects a new host, from which four agents join and leave in turn."""
    *_, member = trial.start_pool(lans=(1, 1, 2))
    host = trial.network.add_host(9)
    applied = member.host.apply(Rule("input", f"ip saddr {host.ip} {GOSSIP}", "reject"))
    for number in range(4):
        newcomer = trial.start(host, name=f"new{number}")
        trial.admit(newcomer)
        trial.sleep(3)
        trial.leave(newcomer)
    require_packets(applied)


def reload_100ms(trial: Trial) -> None:
    """A member's firewall rejects gossip for 0.1 s, ten times."""
    *_, member = trial.start_pool()
    _repeat_briefly(trial, member.host, [Rule("input", GOSSIP, "reject")], seconds=0.1, times=10, pause=1.3)


def reload_500ms(trial: Trial) -> None:
    """A member's firewall rejects gossip for 0.5 s, twelve times."""
    *_, member = trial.start_pool()
    _repeat_briefly(trial, member.host, [Rule("input", GOSSIP, "reject")], seconds=0.5, times=12, pause=2.5)


def reload_2s(trial: Trial) -> None:
    """A member's firewall rejects gossip for 2 s, four times."""
    *_, member = trial.start_pool()
    _repeat_briefly(trial, member.host, [Rule("input", GOSSIP, "reject")], pause=9)


def reload_drop(trial: Trial) -> None:
    """A member's firewall drops gossip for 2 s, four times."""
    *_, member = trial.start_pool()
    _repeat_briefly(trial, member.host, [Rule("input", GOSSIP, "drop")])


def host_unreachable(trial: Trial) -> None:
    """A member's firewall answers "host unreachable" for 2 s, four times."""
    *_, member = trial.start_pool()
    _repeat_briefly(trial, member.host, [Rule("input", GOSSIP, "reject with icmpx host-unreachable")])


def admin_prohibited(trial: Trial) -> None:
    """A member's firewall answers "administratively prohibited" for 2 s, four times."""
    *_, member = trial.start_pool()
    _repeat_briefly(trial, member.host, [Rule("input", GOSSIP, "reject with icmpx admin-prohibited")])


def router_rejects(trial: Trial) -> None:
    """The router between the pool's halves rejects gossip for 2 s, four times."""
    trial.start_pool()
    rules = [Rule("forward", "meta l4proto tcp", RESET), Rule("forward", GOSSIP_UDP, "reject")]
    _repeat_briefly(trial, trial.network.router, rules)


def output_reject(trial: Trial) -> None:
    """The sender's firewall rejects outgoing gossip for 2 s, four times."""
    sender, *_ = trial.start_pool()
    _repeat_briefly(trial, sender.host, [Rule("output", GOSSIP, "reject")])


def output_eperm(trial: Trial) -> None:
    """The sender's firewall drops outgoing gossip for 2 s, four times, so that sending fails."""
    sender, *_ = trial.start_pool()
    _repeat_briefly(trial, sender.host, [Rule("output", GOSSIP, "drop")])


def _repeat_briefly(
    trial: Trial, host: Host, rules: Sequence[Rule], *, seconds: float = 2, times: int = 4, pause: float = 4
) -> None:
    applied = []
    for _ in range(times):
        applied.append(host.apply(*rules, seconds=seconds))
        trial.send_event()  # its gossip runs into the firewall
        trial.sleep(seconds + pause)
    require_packets(*applied)


def full_backlog(trial: Trial) -> None:
    """A member pauses for 2 s while its queue of new connections overflows, three times."""
    peer, _ = trial.start_pool(lans=(1, 1))
    host = trial.network.add_host(3)
    host.shell("echo 4 >/proc/sys/net/core/somaxconn", "echo 1 >/proc/sys/net/ipv4/tcp_abort_on_overflow")
    member = trial.start(host)
    trial.admit(member)
    for _ in range(3):
        trial.sleep(4)
        member.process.pause()
        with ExitStack() as stack:
            for _ in range(40):
                connection = stack.enter_context(peer.host.open_socket(socket.AF_INET, socket.SOCK_STREAM))
                connection.setblocking(False)
                connection.connect_ex((host.ip, GOSSIP_PORT))
            trial.sleep(2)
        member.process.resume()
    require_effect("ListenOverflows" in host.shell("nstat --ignore --noupdate"))  # lists only counters above 0


def forged_icmp(trial: Trial) -> None:
    """An attacker sends 20 fake "port unreachable" messages per second about a member, for 15 s."""
    observer, *_, subject = trial.start_pool(ENCRYPTED)
    _forge_refusals(trial, observer, subject, per_second=20)


def forged_icmp_flood(trial: Trial) -> None:
    """An attacker sends 2,000 such messages per second."""
    observer, *_, subject = trial.start_pool(ENCRYPTED)
    _forge_refusals(trial, observer, subject, per_second=2000)


def forged_icmp_tcp_closed(trial: Trial) -> None:
    """An attacker sends 20 such messages per second about a member whose firewall rejects TCP."""
    observer, *_, subject = trial.start_pool(ENCRYPTED)
    subject.host.apply(Rule("input", GOSSIP_TCP, RESET))
    require_effect(not observer.host.can_connect(subject.host.ip, GOSSIP_PORT))
    _forge_refusals(trial, observer, subject, per_second=20)


def _forge_refusals(trial: Trial, observer: Member, subject: Member, per_second: int) -> None:
    received = observer.host.apply(Rule("input", "icmp type destination-unreachable"))
    packet = _port_unreachable(observer.host.ip, subject.host.ip)
    cpu_before = cpu_seconds(observer.process.pid)
    with trial.network.add_host(9).open_socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as attacker:
        for _ in range(150):
            for _ in range(per_second // 10):
                attacker.sendto(packet, (observer.host.ip, 0))
            trial.sleep(0.1)
    require_effect(received.packets() >= 10 * per_second)
    trial.record("CPU of the target, s", cpu_seconds(observer.process.pid) - cpu_before)


def _port_unreachable(observer: str, subject: str) -> bytes:
    """The IP packet with which the subject's host would refuse a datagram from the observer (RFC 792)."""
    udp_header = struct.pack("!4H", GOSSIP_PORT, GOSSIP_PORT, 8, 0)
    refused = _ip_packet(observer, subject, socket.IPPROTO_UDP, udp_header)
    type_and_code, body = bytes([3, 3]), bytes(4) + refused
    return _ip_packet(subject, observer, socket.IPPROTO_ICMP, type_and_code + _checksum(type_and_code + body) + body)


def _ip_packet(source: str, destination: str, protocol: int, payload: bytes) -> bytes:
    version_and_length, time_to_live = 0x45, 64
    start = struct.pack("!BxH4xBB", version_and_length, 20 + len(payload), time_to_live, protocol)
    addresses = socket.inet_aton(source) + socket.inet_aton(destination)
    return start + _checksum(start + addresses) + addresses + payload


def _checksum(data: bytes) -> bytes:
    """The Internet checksum of an even number of bytes (RFC 1071)."""
    return (-int.from_bytes(data) % 0xFFFF).to_bytes(2)


CASES = (
    reject_one_peer,
    reject_one_peer_reset,
    reject_subnet,
    reject_newcomer,
    reload_100ms,
    reload_500ms,
    reload_2s,
    reload_drop,
    host_unreachable,
    admin_prohibited,
    router_rejects,
    output_reject,
    output_eperm,
    full_backlog,
    forged_icmp,
    forged_icmp_flood,
    forged_icmp_tcp_closed,
)

"""Cases with NAT, hosts with several addresses, and IPv6."""

from bench.networks.trial import Trial, require_packets
from tests.support.networks.agents import GOSSIP, Member
from tests.support.networks.hosts import Host, Rule
from tests.support.processes import GOSSIP_PORT

WILDCARD = "0.0.0.0"


def docker_ports(trial: Trial) -> None:
    """Two containers on one host publish their gossip ports under other numbers; then one crashes."""
    _two_containers(trial, "masquerade")


def docker_random_source_ports(trial: Trial) -> None:
    """The same, and NAT gives their packets random source ports."""
    _two_containers(trial, "masquerade fully-random")


def _two_containers(trial: Trial, masquerade: str) -> None:
    trial.start_pool(lans=(1, 1))
    host = trial.network.add_host(3, lan=2)
    agents, translations = [], []
    for number in (1, 2):
        container, port = trial.network.add_container(number, host), GOSSIP_PORT + 1000 * number
        translations.append(host.apply(*_publish(host, port, container, masquerade)))
        agents.append(trial.start(container, bind=WILDCARD, advertise=host.ip, advertise_port=port))
    trial.admit(*agents)
    _record_newcomer(trial, agents[0])
    require_packets(*translations)
    trial.record("crash known, s", trial.time_crash(agents[1]))


def docker_rules_reloaded(trial: Trial) -> None:
    """A container's NAT rules are missing for 1 s, four times."""
    asker, *_ = trial.start_pool(lans=(1, 1, 1))
    host = trial.network.add_host(4, lan=2)
    container = trial.network.add_container(1, host)
    rules = _publish(host, GOSSIP_PORT, container, "masquerade")
    translation = host.apply(*rules)
    trial.admit(trial.start(container, bind=WILDCARD, advertise=host.ip))
    untranslated = host.apply(Rule("input", GOSSIP))
    for _ in range(4):
        trial.sleep(5)
        translation.remove()
        trial.sleep(1)
        translation = host.apply(*rules)
    require_packets(untranslated)
    trial.record_healing()
    trial.record_acks(asker)


def _publish(host: Host, port: int, container: Host, masquerade: str) -> list[Rule]:
    """The NAT rules that make a container's gossip port available at a port of its host."""
    published = f"ip daddr {host.ip} meta l4proto {{ tcp, udp }} th dport {port}"
    return [
        Rule("prerouting", published, f"dnat ip to {container.ip}:{GOSSIP_PORT}"),
        Rule("postrouting", f"ip saddr {container.ip}", masquerade),
    ]


def multi_homed(trial: Trial) -> None:
    """Five of six members send from another address than they advertise."""
    trial.start_pool(lans=(1,))
    trial.admit(*(_start_on_second_address(trial, number) for number in (2, 3, 4, 5)))
    trial.sleep(8)
    newcomer = _start_on_second_address(trial, 6)
    from_first_address = newcomer.host.apply(Rule("output", f"ip saddr {newcomer.host.ip} meta l4proto udp"))
    trial.admit(newcomer)
    _record_newcomer(trial, newcomer)
    require_packets(from_first_address)


def source_not_routable(trial: Trial) -> None:
    """A member sends from an address at which it receives no UDP."""
    asker, *_ = trial.start_pool(lans=(1, 1, 1))
    member = _start_on_second_address(trial, 4)
    trial.admit(member)
    trial.sleep(3)
    dropped = trial.network.router.apply(Rule("forward", f"ip daddr {member.host.ip} meta l4proto udp", "drop"))
    trial.sleep(20)
    trial.record_acks(asker)
    trial.require_effect_on_datagram(dropped, member.host)


def _start_on_second_address(trial: Trial, number: int) -> Member:
    host, second_ip = trial.network.add_host(number, lan=2), f"10.9.2.{100 + number}"
    host.shell(f"ip address add {second_ip}/24 dev eth0")
    return trial.start(host, bind=WILDCARD, advertise=second_ip)


def _record_newcomer(trial: Trial, newcomer: Member) -> None:
    trial.record_acks(newcomer, "first acks")
    trial.sleep(15)
    trial.record_acks(newcomer)
    trial.record_coordinates(newcomer)


def ipv6(trial: Trial) -> None:
    """All members use IPv6; then one crashes."""
    hosts = [trial.network.add_host(number, lan) for number, lan in enumerate((1, 1, 2, 2), start=1)]
    trial.admit(*(trial.start(host, bind=host.ip6) for host in hosts))
    _run_over_ipv6(trial)
    trial.record("crash known, s", trial.time_crash(trial.members[-1]))


def dual_stack(trial: Trial) -> None:
    """All members bind to `::`; two advertise IPv4, and two IPv6."""
    _mixed_families(trial, ipv4_bind="::")


def dual_stack_wildcard4(trial: Trial) -> None:
    """The same, but the members that advertise IPv4 bind to `0.0.0.0`."""
    _mixed_families(trial, ipv4_bind=WILDCARD)


def _mixed_families(trial: Trial, ipv4_bind: str) -> None:
    ipv4_hosts = [trial.network.add_host(number) for number in (1, 2)]
    ipv6_hosts = [trial.network.add_host(number, lan=2) for number in (3, 4)]
    trial.admit(
        *(trial.start(host, bind=ipv4_bind, advertise=host.ip) for host in ipv4_hosts),
        *(trial.start(host, bind="::", advertise=host.ip6) for host in ipv6_hosts),
    )
    _run_over_ipv6(trial)


def _run_over_ipv6(trial: Trial) -> None:
    to_ipv6 = trial.members[-1].host.apply(Rule("input", f"meta nfproto ipv6 {GOSSIP}"))
    trial.sleep(15)
    require_packets(to_ipv6)
    trial.record_acks(trial.members[0])


CASES = (
    docker_ports,
    docker_random_source_ports,
    docker_rules_reloaded,
    multi_homed,
    source_not_routable,
    ipv6,
    dual_stack,
    dual_stack_wildcard4,
)

"""Tags, events, queries and coordinates in a stable pool."""

import re

from moot.agent.serf_rpc.client import RpcClient
from tests.interop.matrix.proxy import udp_proxy
from tests.interop.matrix.variants import LETTER, Variant, other, run_query
from tests.interop.pools import SerfPool
from tests.support.processes import GOSSIP_PORT, until


def test_tags_change_on_a_running_agent(variant: Variant) -> None:
    before = variant.actor.listing()[variant.actor.name]["tags"]
    assert variant.actor.output("tags", "-set", "rack=8", "-set", "note=a b=ü") == "Successfully updated agent tags\n"
    variant.all_list_tags(before | {"rack": "8", "note": "a b=ü"})
    variant.actor.output("tags", "-delete", "rack", "-delete", "note")
    variant.all_list_tags(before)


def test_an_event_reaches_every_handler_once(variant: Variant) -> None:
    output = variant.actor.output("event", "-coalesce=false", f"deploy-{variant.kind}", "version 2")
    assert output == f"Event 'deploy-{variant.kind}' dispatched! Coalescing enabled: false\n"
    variant.all_receive(f"deploy-{variant.kind}", "version 2")


def test_a_burst_of_events_is_coalesced_to_the_last(variant: Variant) -> None:
    event, sent = f"burst-{variant.kind}", [str(number) for number in range(6)]
    with RpcClient(variant.actor.rpc) as client:  # a command for each could take too long for a burst
        for payload in sent:
            client.call("event", Name=event, Payload=payload.encode(), Coalesce=True)
    pool = variant.pool

    def all_received_the_last() -> bool:
        received = [[payload for _, payload in pool.received(agent, event)] for agent in pool.agents.values()]
        assert all(len(payloads) < len(sent) and sorted(payloads) == payloads for payloads in received)
        return all(sent[-1] in payloads for payloads in received)

    until(all_received_the_last, "all receive the last of the burst")


def test_a_query_for_some_nodes_reaches_only_them(variant: Variant) -> None:
    own, opposite = LETTER[variant.kind], LETTER[other(variant.kind)]
    variant.all_answer({f"{opposite}0"}, f"-node={opposite}0")
    names = {f"{opposite}1", f"{opposite}0", f"{own}1"}
    variant.all_answer(names, *(f"-node={name}" for name in (*names, "nobody")))


def test_a_query_for_some_tags_reaches_only_matching_members(variant: Variant) -> None:
    opposite = other(variant.kind)
    both, second = {f"{LETTER[opposite]}0", f"{LETTER[opposite]}1"}, {f"{LETTER[opposite]}1"}
    variant.all_answer(both, f"-tag=kind=^{opposite[:2]}", "-tag=none=^$")
    variant.all_answer(second, f"-tag=kind={opposite[1:]}", "-tag=n=[1-9]")


def test_an_answer_whose_direct_route_is_cut_comes_through_another_agent(pool: SerfPool, kind: str) -> None:
    answers = "-event-handler=query:ask=echo heard"
    outside = pool.net.host()
    answerer = pool.start(other(kind), "answerer", answers)
    pool.start(kind, "relay", answers)
    asker = pool.start(kind, "asker", f"-advertise={outside}:{GOSSIP_PORT}")
    with udp_proxy(outside, asker.host) as blocked:
        pool.join_all()
        blocked.add(answerer.host)
        args = ("-node=answerer", "ask")
        assert run_query(asker, *args) == (set(), {}), "the direct route is cut"

        def arrived() -> bool:
            return run_query(asker, "-relay-factor=2", *args) == ({"answerer"}, {"answerer": "heard\n"})

        until(arrived, "the answer comes by way of the relay")


def test_all_ack_a_query_that_wants_acks(variant: Variant) -> None:
    def all_ack() -> bool:
        return run_query(variant.actor, "nobody-answers") == (set(variant.pool.agents), {})

    until(all_ack, "all ack")
    assert run_query(variant.actor, "-no-ack", "nobody-answers") == (set(), {})


def test_the_other_kind_estimates_the_round_trip_time(variant: Variant) -> None:
    estimate = rf"Estimated {variant.actor.name} <-> {variant.observer.name} rtt: \d+\.\d{{3}} ms\n"

    def known() -> bool:
        return re.fullmatch(estimate, variant.observer.serf("rtt", variant.actor.name).stdout) is not None

    until(known, "the coordinate is known")
    assert variant.observer.serf("rtt", "nobody").returncode == 1

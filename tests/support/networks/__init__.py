"""Real networks for tests and benchmarks, made of Linux namespaces.

    with Network() as network:
        first, second = network.add_host(1), network.add_host(2, lan=2)
        pool = [start_member(first), start_member(second, join=first.ip)]
        second.apply(Rule("input", GOSSIP, "reject"), seconds=1.5)

They need no root, and no packet or file leaves them. They disappear with the process that created them, even if it
is killed.
"""

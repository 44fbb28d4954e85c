"""A network in which each agent has a host of its own, and a switch applies the faults to all IP packets.

It works for any program, and needs no root. `network.Namespaces` puts it together from these processes:

    supervisor       has a user namespace, stays in the machine's network, and forwards ports to the hosts
      switch         reads and writes the wire of each host
      fork server
        init, agent  one pair for each agent, on its host and in a PID namespace of its own
"""

"""A deterministic discrete-event simulator that runs the protocol in virtual time. Start with `VirtualPool`."""

from moot.gossip.sim.cluster import VirtualPool

__all__ = ["VirtualPool"]

"""A deterministic discrete-event simulator that runs the protocol in virtual time. Start with `SimCluster`."""

from moot.gossip.sim.cluster import SimCluster

__all__ = ["SimCluster"]

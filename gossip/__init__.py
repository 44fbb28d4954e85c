"""The protocols of memberlist and Serf, the two drivers that run them, and the library behind `moot.member`.

The agent and the lab build on this package. Start with `swim`, which explains the protocol.
"""

"""One agent: the process that `moot agent` runs.

Its configuration, joining, client mode, keys, event handlers, logs and RPC belong here. Start with `agent`, which
puts them together around a node of `moot.gossip`.
"""

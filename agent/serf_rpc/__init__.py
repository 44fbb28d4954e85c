"""Serf's client RPC, so that the `serf` command and other clients of Serf work with moot agents.

`server` accepts connections, and `session` serves each of them through a `connection`. `client` talks to a moot agent
or a serf agent. Both sides use `protocol`.
"""

"""Serf's client RPC, so that the `serf` command and other clients of Serf work with moot agents.

`server` accepts connections, `session` executes a client's commands, and `connection` does the I/O. `client` talks
to a moot or serf agent. Both sides use `protocol`.
"""

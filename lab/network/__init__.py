"""The members' addresses, and the faults between them.

On `loopback`, moot's agents apply the faults themselves; in `namespaces`, a `switch` does it for any program. Start
with `network`, the interface of both.
"""

"""moot's own agent as a member of a cluster.

Start with `program`, which runs in the supervisor. `process` runs in each agent.
"""

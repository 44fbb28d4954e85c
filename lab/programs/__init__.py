"""The programs that can run in a cluster: moot, Serf, and any program with a recipe.

Facts about only one program belong in its recipe, or else here. Start with `program`, the interface that
the supervisor uses; `catalog` has what the lab knows about a program without starting a member.
"""

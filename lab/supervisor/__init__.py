"""The process that owns a real cluster: its members, its faults and its history.

Commands reach it through `moot.lab.cluster.client`. Start with `supervisor`.
"""

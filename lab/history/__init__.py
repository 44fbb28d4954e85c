"""The records of a run: what the lab did, and what it observed.

Conclusions from the records belong in `moot.lab.world`. Start with `records`.
"""

"""Works out what happened during a run, what the members reported, and which wrong reports have an excuse.

All of this follows from the records. Time limits and verdicts belong in `moot.lab.checks`. Start with `world`.
"""

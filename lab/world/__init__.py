"""Works out what was true during a run, what the members claimed, and who had a reason for doubt.

All of it follows from the records, and deadlines and verdicts belong in `moot.lab.checks`. Start with `world`.
"""

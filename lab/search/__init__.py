"""Many runs: to find failures, to shrink them, and to compare settings.

`cases` generates the scenarios, and `failures` names what went wrong. Start with `search`.
"""

"""Commands for experiments: local clusters, faults, scenarios and the live page.

Start with `scenarios`, which has `moot lab run`.
"""

"""Commands that ask or change a running pool through one of its agents.

Start with `members`.
"""

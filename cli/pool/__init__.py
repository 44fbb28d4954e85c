"""Commands that ask or change a running pool through one of its agents.

They use only the agent's HTTP API. Start with `members`.
"""

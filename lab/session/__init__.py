"""An experiment on a running cluster: it acts, waits and undoes.

Scenarios, tests and commands share this, and the simulator's backend is here too. Start with `session`.
"""

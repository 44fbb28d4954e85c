"""Runs built-in scenarios on real programs, and writes docs/background/findings.md. `make findings` starts it."""

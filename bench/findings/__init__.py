"""Runs built-in scenarios on real programs, and writes docs/findings.md. `make findings` starts it."""

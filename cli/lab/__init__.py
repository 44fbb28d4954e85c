"""Commands for experiments: local clusters, faults, scenarios and the live page."""

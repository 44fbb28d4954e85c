"""Experiments on a running cluster, of real agents or simulated ones. Scenarios, tests and commands share this."""

"""Benchmarks that compare `moot agent --pool serf` with the real serf agent."""

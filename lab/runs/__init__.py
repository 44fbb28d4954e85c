"""Runs scenarios on processes or in the simulator, and searches for violations."""

"""Everything that runs experiments: local clusters, faults, scenarios, checkers and the live page."""

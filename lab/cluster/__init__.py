"""Local clusters: one supervisor process owns the agents, the faults between them and the history."""

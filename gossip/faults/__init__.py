"""Network and member faults, and their effects."""

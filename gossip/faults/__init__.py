"""Faults of links and members: their effects, and the operations that cause them."""

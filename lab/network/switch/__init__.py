"""The process that carries the members' packets, and applies the faults to them."""
